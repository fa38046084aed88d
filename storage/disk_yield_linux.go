package storage

import (
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/internal/base/threads"
)

// yielding wraps the operating system's file system so that goroutines release the Go scheduler's
// processor (P) while they wait for the disk. See package threads.
func yielding(fs vfs.FS) vfs.FS { return yieldingFS{fs} }

type yieldingFS struct{ vfs.FS }

func (f yieldingFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return newYieldingFile(f.FS.Create(name, c))
}

func (f yieldingFS) Open(name string, o ...vfs.OpenOption) (vfs.File, error) {
	return newYieldingFile(f.FS.Open(name, o...))
}

func (f yieldingFS) ReuseForWrite(oldname, newname string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return newYieldingFile(f.FS.ReuseForWrite(oldname, newname, c))
}

// Unwrap returns the underlying file system.
func (f yieldingFS) Unwrap() vfs.FS { return f.FS }

// yieldingFile is a file whose reads and data syncs let other goroutines run during the wait for
// the disk.
type yieldingFile struct {
	vfs.File
	raw syscall.RawConn // gives access to the file descriptor
}

// newYieldingFile wraps the result of opening a file. A file that has no file descriptor is
// returned unwrapped.
func newYieldingFile(file vfs.File, err error) (vfs.File, error) {
	if conn, ok := file.(syscall.Conn); ok && err == nil {
		if raw, err := conn.SyscallConn(); err == nil {
			return &yieldingFile{file, raw}, nil
		}
	}
	return file, err
}

func (f *yieldingFile) SyncData() error { return threads.SyncData(f.raw) }

func (f *yieldingFile) ReadAt(p []byte, offset int64) (int, error) {
	if threads.ReadAt(f.raw, p, offset) {
		return len(p), nil
	}
	return f.File.ReadAt(p, offset)
}
