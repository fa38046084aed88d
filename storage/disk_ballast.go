package storage

import (
	"errors"
	"fmt"
	"sync/atomic"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// ballastFile reserves emergency disk space. Deleting the file lets a write that hit ENOSPC
// succeed, and lets a node open its database on a full disk. The file holds no data, so losing it
// or failing to delete it affects only free space.
const ballastFile = "ballast"

// ballast manages the ballast file. Only release may run concurrently with other methods.
type ballast struct {
	fs                   vfs.FS
	dir                  string
	size                 uint64 // in bytes; 0 disables the ballast
	createdByThisProcess bool   // this process created the file

	exists atomic.Bool // whether the ballast file is on disk
}

func newBallast(fs vfs.FS, dir string) *ballast { return &ballast{fs: fs, dir: dir} }

func (b *ballast) path() string { return b.fs.PathJoin(b.dir, ballastFile) }

// detectExisting sets the desired size and checks for a ballast left by an earlier process. That
// file may have another size, be incomplete, or be a copy that reserves no space. It is therefore
// used only to start on a full disk, and is recreated once space is available.
func (b *ballast) detectExisting(size uint64) {
	b.size = size
	_, err := b.fs.Stat(b.path())
	b.exists.Store(err == nil)
}

// missing reports whether the ballast is enabled but its file does not exist.
func (b *ballast) missing() bool { return b.size > 0 && !b.exists.Load() }

// release deletes the file and reports whether it did. It is safe for concurrent use. It is called
// from within a file write that ran out of space, so it must be fast.
func (b *ballast) release() bool {
	if !b.exists.CompareAndSwap(true, false) {
		return false
	}
	return b.fs.Remove(b.path()) == nil
}

// ensure creates the file, replacing one from an earlier process, unless the ballast is disabled or
// already in place. It disables the ballast if the file system cannot preallocate space.
func (b *ballast) ensure() error {
	if b.size == 0 || b.createdByThisProcess && b.exists.Load() {
		return nil
	}
	b.release()
	err := b.create()
	if err == nil {
		b.createdByThisProcess = true
		b.exists.Store(true)
		return nil
	}
	err = fmt.Errorf("failed to create ballast file %s (%d bytes): %w", b.path(), b.size, err)
	_ = b.fs.Remove(b.path()) // the file may not exist
	if errors.Is(err, syscall.EOPNOTSUPP) || errors.Is(err, syscall.ENOSYS) || errors.Is(err, syscall.EINVAL) {
		b.size = 0
	}
	return err
}

func (b *ballast) create() error {
	f, err := b.fs.Create(b.path(), vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	err = f.Preallocate(0, int64(b.size))
	if err == nil {
		_, err = fmt.Fprintf(f,
			"starling uses this file to reserve %d bytes of disk space and deletes the file when the disk is full\n",
			b.size)
	}
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err == nil {
		err = syncDir(b.fs, b.dir)
	}
	return err
}
