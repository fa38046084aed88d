package seam

import (
	"os"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// diskCapacityBytes is the reported disk size in bytes. Without a fault, the disk is reported half full.
const diskCapacityBytes = 8 << 30

// WrapFS wraps a file system with the configured disk faults. Data whose fsync failed survives a
// process kill, as it would in the page cache.
func (s *Injector) WrapFS(inner vfs.FS) vfs.FS { return &faultyFS{FS: inner, seams: s} }

type faultyFS struct {
	vfs.FS
	seams *Injector
}

// Unwrap implements vfs.FS.
func (d *faultyFS) Unwrap() vfs.FS { return d.FS }

func (d *faultyFS) wrap(f vfs.File, name string, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return &faultyFile{File: f, name: name, seams: d.seams}, nil
}

func (d *faultyFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := d.FS.Create(name, c)
	return d.wrap(f, name, err)
}

func (d *faultyFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := d.FS.OpenReadWrite(name, c, opts...)
	return d.wrap(f, name, err)
}

func (d *faultyFS) OpenDir(name string) (vfs.File, error) {
	f, err := d.FS.OpenDir(name)
	return d.wrap(f, name, err)
}

func (d *faultyFS) ReuseForWrite(oldname, newname string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := d.FS.ReuseForWrite(oldname, newname, c)
	return d.wrap(f, newname, err)
}

// Remove deletes a file and returns its size to the free space.
func (d *faultyFS) Remove(name string) error {
	size := int64(0)
	if info, err := d.Stat(name); err == nil && !info.IsDir() {
		size = info.Size()
	}
	err := d.FS.Remove(name)
	if err == nil {
		d.seams.releaseBytes(size)
	}
	return err
}

func (d *faultyFS) GetDiskUsage(string) (vfs.DiskUsage, error) {
	avail := uint64(d.seams.availableBytes())
	return vfs.DiskUsage{AvailBytes: avail, TotalBytes: diskCapacityBytes, UsedBytes: diskCapacityBytes - avail}, nil
}

func (s *Injector) availableBytes() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.settings.Disk.Full {
		return s.freeBytes
	}
	return diskCapacityBytes / 2
}

func (s *Injector) releaseBytes(n int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.freeBytes = min(s.freeBytes+n, diskCapacityBytes/2)
}

// reserveBytes deducts n bytes from the free space. It returns false if there is not enough.
func (s *Injector) reserveBytes(n int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.settings.Disk.Full {
		return true
	}
	if s.freeBytes < int64(n) {
		return false
	}
	s.freeBytes -= int64(n)
	return true
}

// faultyFile wraps a writable file or a directory.
type faultyFile struct {
	vfs.File
	name  string
	seams *Injector
}

func (f *faultyFile) pathError(op string, errno syscall.Errno) error {
	return &os.PathError{Op: op, Path: f.name, Err: errno}
}

func (f *faultyFile) Write(b []byte) (int, error) {
	if !f.seams.reserveBytes(len(b)) {
		return 0, f.pathError("write", syscall.ENOSPC)
	}
	return f.File.Write(b)
}

func (f *faultyFile) WriteAt(b []byte, at int64) (int, error) {
	if !f.seams.reserveBytes(len(b)) {
		return 0, f.pathError("write", syscall.ENOSPC)
	}
	return f.File.WriteAt(b, at)
}

func (f *faultyFile) Sync() error {
	if err := f.beforeSync(); err != nil {
		return err
	}
	return f.File.Sync()
}

func (f *faultyFile) SyncData() error {
	if err := f.beforeSync(); err != nil {
		return err
	}
	return f.File.SyncData()
}

func (f *faultyFile) SyncTo(length int64) (bool, error) {
	if err := f.beforeSync(); err != nil {
		return false, err
	}
	return f.File.SyncTo(length)
}

// beforeSync injects the configured fsync delay and error. Healing the fault ends a delay early.
func (f *faultyFile) beforeSync() error {
	start := time.Now()
	for {
		d, changed := f.seams.diskFaults()
		left := d.SyncDelay - time.Since(start)
		if left <= 0 {
			if d.FailSync {
				return f.pathError("fsync", syscall.EIO)
			}
			return nil
		}
		timer := time.NewTimer(left)
		select {
		case <-timer.C:
		case <-changed:
		}
		timer.Stop()
	}
}
