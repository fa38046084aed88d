package storage

import (
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// privateFS is the real file system, but creates files and directories that other users cannot access. The mode of
// the data directory cannot protect them, because the operator may have chosen it. The umask belongs to the process.
type privateFS struct {
	vfs.FS
	denied fs.FileMode // the permissions that the node's files must not have
}

// withPrivateFiles returns the file system for the files in an existing data directory. Only the real one has
// other users.
func withPrivateFiles(fsys vfs.FS, dir string) vfs.FS {
	if fsys != vfs.Default || runtime.GOOS == "windows" {
		return fsys
	}
	// The kubelet gives a volume this mode to share it with a pod's fsGroup. The next pod may run as another
	// user, and then reaches the files only through that group.
	const sharedWithGroup = fs.ModeSetgid | 0o070
	if info, err := os.Stat(dir); err == nil && info.Mode()&sharedWithGroup == sharedWithGroup {
		return privateFS{fsys, 0o007}
	}
	return privateFS{fsys, 0o077}
}

func (p privateFS) Unwrap() vfs.FS { return p.FS }

func (p privateFS) MkdirAll(dir string, perm os.FileMode) error {
	return p.FS.MkdirAll(dir, perm&^p.denied)
}

// Create replaces an existing file instead of truncating it, as vfs.Default does.
func (p privateFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if err := p.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return p.OpenReadWrite(name, category)
}

// OpenReadWrite creates a missing file with its final mode. After a later chmod, another user could have it open.
func (p privateFS) OpenReadWrite(name string, category vfs.DiskWriteCategory, o ...vfs.OpenOption) (vfs.File, error) {
	file, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o666&^p.denied)
	if err == nil {
		err = file.Close()
	}
	if err != nil {
		return nil, err
	}
	return p.FS.OpenReadWrite(name, category, o...)
}

// Lock restricts the empty file afterward, because closing a file releases the locks that this process has on it.
func (p privateFS) Lock(name string) (io.Closer, error) {
	lock, err := p.FS.Lock(name)
	if err == nil {
		_ = p.restrict(name) // see restrictExistingFiles
	}
	return lock, err
}

// ownEntries names the node's files and subdirectories in a data directory, which may also hold unrelated ones.
var ownEntries = slices.Concat(scratchDirs,
	[]string{databaseDir, spoolDir, SetAsideDir, identityFile, fingerprintFile, keptRecordsFile, lockFile, ballastFile})

// restrictExistingFiles takes other users' permissions from the node's files, which release 0.8 or a copy may have
// created. A failure does not stop the node: only a file's owner can change its mode, and some file systems have
// fixed modes.
func (d *directory) restrictExistingFiles(log *slog.Logger) {
	p, ok := d.fs.(privateFS)
	if !ok {
		return
	}
	for _, name := range ownEntries {
		path, err := filepath.EvalSymlinks(filepath.Join(d.path, name)) // a subdirectory may be on another disk
		if err != nil {
			continue
		}
		if err := p.restrict(path); err != nil {
			log.Warn("cannot keep other users from reading a file of this node; run chmod -R o= on it", "error", err)
		}
		// The contents need protection of their own if that has failed, or once they are moved or copied.
		_ = filepath.WalkDir(path, func(path string, entry fs.DirEntry, err error) error {
			if err == nil && entry.Type()&fs.ModeSymlink == 0 {
				_ = p.restrict(path)
			}
			return nil
		})
	}
}

func (p privateFS) restrict(path string) error {
	info, err := os.Stat(path)
	if err != nil || info.Mode()&p.denied == 0 {
		return err
	}
	return os.Chmod(path, info.Mode()&^p.denied)
}
