package storage

import (
	"io"
	"os"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// ballastFS deletes the ballast when an operation runs out of space, and retries the operation once. It
// never retries an fsync. Unlike vfs.OnDiskFull, it also handles an exhausted disk quota.
type ballastFS struct {
	vfs.FS
	space *spaceMonitor
}

func (f *ballastFS) retry(op func() error) error {
	err := op()
	if !IsOutOfSpace(err) {
		return err
	}
	// The lock also makes concurrent operations wait until the ballast is gone.
	f.space.quota.lock <- struct{}{}
	defer func() { <-f.space.quota.lock }()
	f.space.releaseBallast()
	f.space.noteQuotaError(err)
	return op()
}

func (f *ballastFS) open(op func() (vfs.File, error)) (vfs.File, error) {
	file := &ballastFSFile{fs: f}
	err := f.retry(func() (err error) {
		file.File, err = op()
		return err
	})
	if err != nil {
		return nil, err
	}
	return file, nil
}

func (f *ballastFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return f.open(func() (vfs.File, error) { return f.FS.Create(name, c) })
}

func (f *ballastFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, o ...vfs.OpenOption) (vfs.File, error) {
	return f.open(func() (vfs.File, error) { return f.FS.OpenReadWrite(name, c, o...) })
}

func (f *ballastFS) ReuseForWrite(oldname, newname string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return f.open(func() (vfs.File, error) { return f.FS.ReuseForWrite(oldname, newname, c) })
}

func (f *ballastFS) Link(oldname, newname string) error {
	return f.retry(func() error { return f.FS.Link(oldname, newname) })
}

func (f *ballastFS) Rename(oldname, newname string) error {
	return f.retry(func() error { return f.FS.Rename(oldname, newname) })
}

func (f *ballastFS) MkdirAll(dir string, perm os.FileMode) error {
	return f.retry(func() error { return f.FS.MkdirAll(dir, perm) })
}

func (f *ballastFS) Remove(name string) error {
	return f.retry(func() error { return f.FS.Remove(name) })
}

func (f *ballastFS) RemoveAll(name string) error {
	return f.retry(func() error { return f.FS.RemoveAll(name) })
}

func (f *ballastFS) Lock(name string) (lock io.Closer, err error) {
	err = f.retry(func() (err error) {
		lock, err = f.FS.Lock(name)
		return err
	})
	return lock, err
}

// Unwrap returns the underlying file system.
func (f *ballastFS) Unwrap() vfs.FS { return f.FS }

// ballastFSFile is a file that ballastFS has opened for writing.
type ballastFSFile struct {
	vfs.File
	fs *ballastFS
}

func (f *ballastFSFile) Write(p []byte) (written int, err error) {
	err = f.fs.retry(func() error {
		n, err := f.File.Write(p[written:])
		written += n
		return err
	})
	f.fs.space.quota.charge(int64(written))
	return written, err
}

func (f *ballastFSFile) WriteAt(p []byte, offset int64) (written int, err error) {
	err = f.fs.retry(func() error {
		n, err := f.File.WriteAt(p[written:], offset+int64(written))
		written += n
		return err
	})
	return written, err
}

// Preallocate keeps the ballast, because Pebble continues without the space.
func (f *ballastFSFile) Preallocate(offset, length int64) error {
	err := f.File.Preallocate(offset, length)
	if err == nil {
		f.fs.space.quota.charge(length)
	}
	f.fs.space.noteQuotaError(err)
	return err
}

// Sync deletes the ballast only for the sake of the next start.
func (f *ballastFSFile) Sync() error {
	err := f.File.Sync()
	if IsOutOfSpace(err) {
		f.fs.space.releaseBallast()
	}
	return err
}
