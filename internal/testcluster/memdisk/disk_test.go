package memdisk

import (
	"errors"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func writeFile(fs vfs.FS, name string, blocks int) error {
	f, err := fs.Create(name, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = f.Write(make([]byte, blocks*blockBytes))
	return errors.Join(err, f.Close())
}

func wantFree(t *testing.T, fs vfs.FS, when string, blocks uint64) {
	t.Helper()
	if u, err := fs.GetDiskUsage("/"); err != nil || u.AvailBytes != blocks*blockBytes {
		t.Errorf("%s: %d bytes are free (%v), want %d", when, u.AvailBytes, err, blocks*blockBytes)
	}
}

func TestFreeSpaceFollowsFiles(t *testing.T) {
	fs := New(10 * blockBytes).Mount(vfs.NewMem())
	must(t, fs.MkdirAll("/dir", 0o700))
	must(t, writeFile(fs, "/dir/a", 4))
	must(t, writeFile(fs, "dir/b", 3))
	if err := writeFile(fs, "/dir/c", 4); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("a write that does not fit returned %v", err)
	}
	must(t, fs.Link("/dir/a", "/link"))
	wantFree(t, fs, "with a hard link", 3)
	must(t, fs.Rename("/dir/c", "/dir/b"))
	wantFree(t, fs, "after a file was replaced", 6)

	reused, err := fs.ReuseForWrite("/link", "/log", vfs.WriteCategoryUnspecified)
	must(t, err)
	_, err = reused.Write(make([]byte, 4*blockBytes+1))
	must(t, err)
	wantFree(t, fs, "after a reused file grew by a byte", 5)
	must(t, fs.Rename("/dir", "/moved"))
	must(t, errors.Join(fs.RemoveAll("/moved"), fs.Remove("/log")))
	wantFree(t, fs, "while a deleted file is open", 5)
	must(t, reused.Close())
	wantFree(t, fs, "without files", 10)
}

func TestFillerAndResize(t *testing.T) {
	d := New(10 * blockBytes)
	fs := d.Mount(vfs.NewMem())
	must(t, writeFile(fs, "/a", 4))
	d.LeaveFree(blockBytes)
	wantFree(t, fs, "with a filler", 1)
	must(t, fs.Remove("/a"))
	wantFree(t, fs, "after a deletion", 5)
	d.Resize(2 * blockBytes)
	wantFree(t, fs, "below the filler's size", 0)
	d.SetFiller(0)
	wantFree(t, fs, "without the filler", 2)
}

func TestMountKeepsPreallocatedSpace(t *testing.T) {
	d, files := New(10*blockBytes), vfs.NewMem()
	old := d.Mount(files)
	f, err := old.Create("/ballast", vfs.WriteCategoryUnspecified)
	must(t, err)
	must(t, errors.Join(f.Preallocate(0, 3*blockBytes), f.Close(), writeFile(old, "/a", 2)))
	wantFree(t, d.Mount(files), "after a restart", 5)
	empty := d.Mount(vfs.NewMem())
	must(t, writeFile(old, "/b", 20))
	wantFree(t, empty, "after the files were replaced", 10)
}
