//go:build unix

package storage

import (
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestOtherUsersCannotAccessFiles(t *testing.T) {
	defer syscall.Umask(syscall.Umask(0o022))
	for name, test := range map[string]struct{ dirMode, denied, kept fs.FileMode }{
		"a directory from mkdir":   {0o755, 0o077, 0o600},
		"a volume with an fsGroup": {fs.ModeSetgid | 0o775, 0o007, 0o640},
	} {
		t.Run(name, func(t *testing.T) {
			noError := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			dir := t.TempDir()
			unrelated := filepath.Join(dir, "notes.txt")
			noError(os.Chmod(dir, test.dirMode))
			noError(os.WriteFile(unrelated, nil, 0o644))
			forEachEntry := func(visit func(path string, mode fs.FileMode)) {
				noError(filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
					if err == nil {
						visit(path, info.Mode())
					}
					return err
				}))
			}
			check := func(when string) {
				forEachEntry(func(path string, mode fs.FileMode) {
					switch {
					case path == dir && mode != fs.ModeDir|test.dirMode, path == unrelated && mode != 0o644:
						t.Errorf("%s, %s has changed to %v", when, path, mode)
					case path != dir && path != unrelated && (mode&test.denied != 0 || mode&test.kept != test.kept):
						t.Errorf("%s, %s has the mode %v", when, path, mode)
					}
				})
			}

			s, err := Open(Options{Dir: dir})
			noError(err)
			for name, fsys := range map[string]vfs.FS{spoolDir: s.Disk().FS(), "undo/1": s.Disk().ScratchFS()} {
				noError(fsys.MkdirAll(filepath.Join(dir, name), 0o755))
				file, err := fsys.Create(filepath.Join(dir, name, "items"), vfs.WriteCategoryUnspecified)
				noError(err)
				noError(file.Close())
			}
			noError(s.Close())
			check("after the first run")

			forEachEntry(func(path string, mode fs.FileMode) { // as release 0.8 leaves them
				if path != dir {
					noError(os.Chmod(path, mode|0o044|mode&0o100>>3|mode&0o100>>6))
				}
			})
			s, err = Open(Options{Dir: dir})
			noError(err)
			noError(s.Close())
			check("after an upgrade")

			noError(SetAside(vfs.Default, dir, s.Identity().NodeID, map[string][]byte{"key": []byte("secret")}))
			check("after the data was set aside")
		})
	}
}
