package storage

import (
	"bufio"
	"errors"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Pebble writes SSTables and blob files 4 KiB at a time, which costs the kernel several times as much per
// byte as large writes do.
//
// The buffer lies below failStopFile, which admits and counts each write and fails the store on any error.
// Above it, a full disk could reject the flush in the Sync with which Pebble abandons a file. Pebble would
// then leave the file open, and its space would not return.

const (
	writeBufferBytes = 256 << 10
	// maxWriteBuffers limits a store's buffers to 2 MiB. Further files are written without one.
	maxWriteBuffers = 8
)

var writeBufferPool = sync.Pool{New: func() any { return bufio.NewWriterSize(nil, writeBufferBytes) }}

// withWriteBuffer returns a new file with a buffer, if one is available.
func (f *failStopFS) withWriteBuffer(file vfs.File) vfs.File {
	if f.numWriteBuffers.Add(1) > maxWriteBuffers {
		f.numWriteBuffers.Add(-1)
		return file
	}
	buffer := writeBufferPool.Get().(*bufio.Writer)
	buffer.Reset(file)
	return &bufferedFile{File: file, fs: f, buffer: buffer}
}

// bufferedFile collects appends to a file that nothing reads before it is synced or closed. After a failed
// write, all further writes and syncs fail. It is not safe for concurrent use.
type bufferedFile struct {
	vfs.File
	fs           *failStopFS
	buffer       *bufio.Writer // nil after Close
	countedBytes int           // this file's part of spaceMonitor.bufferedBytes
}

func (f *bufferedFile) Write(p []byte) (int, error) {
	defer f.countBuffered()
	return f.buffer.Write(p)
}

// countBuffered reports the buffered bytes to the space monitor, whose polls cannot see them.
func (f *bufferedFile) countBuffered() {
	f.fs.space.bufferedBytes.Add(int64(f.buffer.Buffered() - f.countedBytes))
	f.countedBytes = f.buffer.Buffered()
}

// flush writes the buffered bytes, unless the store has failed and must leave its files unchanged.
func (f *bufferedFile) flush() error {
	if f.fs.health.hasFailed() {
		return errFilesReadOnly
	}
	defer f.countBuffered()
	return f.buffer.Flush()
}

func (f *bufferedFile) WriteAt(p []byte, offset int64) (int, error) {
	if err := f.flush(); err != nil {
		return 0, err
	}
	return f.File.WriteAt(p, offset)
}

func (f *bufferedFile) Stat() (vfs.FileInfo, error) {
	if err := f.flush(); err != nil {
		return nil, err
	}
	return f.File.Stat()
}

func (f *bufferedFile) Sync() error {
	if err := f.flush(); err != nil {
		return err
	}
	return f.File.Sync()
}

func (f *bufferedFile) SyncData() error {
	if err := f.flush(); err != nil {
		return err
	}
	return f.File.SyncData()
}

// SyncTo flushes even the bytes beyond length, because it may report that the whole file is durable.
// Pebble calls it once per BytesPerSync, which is twice the size of the buffer.
func (f *bufferedFile) SyncTo(length int64) (fullSync bool, err error) {
	if err := f.flush(); err != nil {
		return false, err
	}
	return f.File.SyncTo(length)
}

// Close writes the buffered bytes, or discards them if the store has failed. It always closes the file.
func (f *bufferedFile) Close() error {
	if f.buffer == nil {
		return f.File.Close()
	}
	var err error
	if !f.fs.health.hasFailed() {
		err = f.buffer.Flush()
	}
	f.buffer.Reset(nil)
	f.countBuffered()
	writeBufferPool.Put(f.buffer)
	f.buffer = nil
	f.fs.numWriteBuffers.Add(-1)
	return errors.Join(err, f.File.Close())
}
