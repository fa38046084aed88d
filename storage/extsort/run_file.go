package extsort

import (
	"bufio"
	"errors"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// runBufferBytes is the size of the writes to a run. With Pebble's 4 KiB, the kernel would spend several
// times as much CPU time per byte.
const runBufferBytes = 256 << 10

// runFile is the objstorage.Writable to which a sorted run is written.
type runFile struct {
	file   vfs.File
	buffer *bufio.Writer
}

func newRunFile(file vfs.File) runFile {
	return runFile{file: file, buffer: bufio.NewWriterSize(file, runBufferBytes)}
}

func (f runFile) Write(p []byte) error {
	_, err := f.buffer.Write(p)
	return err
}

// Finish syncs the file, because a file system may report a failed write only then.
func (f runFile) Finish() error {
	err := f.buffer.Flush()
	if err == nil {
		err = f.file.Sync()
	}
	return errors.Join(err, f.file.Close())
}

func (f runFile) Abort() { _ = f.file.Close() }
