package storage

import (
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/internal/threads"
)

// yielding returns the operating system's file system with files that give up the processor while they wait for the disk: see package threads.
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

// Unwrap returns the file system below.
func (f yieldingFS) Unwrap() vfs.FS { return f.FS }

type yieldingFile struct {
	vfs.File
	raw syscall.RawConn
}

// newYieldingFile takes the results of a call that opens a file. A file without a descriptor stays as it is.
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
