package telemetry

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"sync/atomic"
	"syscall"
)

// rotatingFile is a size-rotated log file. When a write would grow FILE beyond maxBytes, FILE
// becomes FILE.1, the old FILE.1 becomes FILE.2, and so on. The oldest backup is overwritten. Only
// one goroutine may write to it.
type rotatingFile struct {
	path       string
	maxBytes   int64
	maxBackups int // number of rotated files (FILE.1, FILE.2, ...) to keep

	file            *os.File // nil until the next write opens it
	size            int64    // size of the current file in bytes
	isRegular       bool     // false for pipes and devices, which must not be rotated
	endsMidLine     bool     // the last write was cut short, so the file lacks a final newline
	reopenRequested atomic.Bool
}

// openRotatingFile opens or creates the file. An invalid path is an error, but a disk that is
// currently unwritable is not, because it may recover.
func openRotatingFile(path string, maxBytes int64, maxBackups int) (*rotatingFile, error) {
	r := &rotatingFile{path: path, maxBytes: maxBytes, maxBackups: maxBackups}
	err := r.open()
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EISDIR) {
		return nil, err
	}
	return r, nil
}

func (r *rotatingFile) open() error {
	file, err := os.OpenFile(r.path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	info, err := file.Stat()
	if err != nil {
		return errors.Join(err, file.Close())
	}
	r.file, r.size, r.isRegular = file, info.Size(), info.Mode().IsRegular()
	return nil
}

// Write implements io.Writer for one line at a time.
func (r *rotatingFile) Write(line []byte) (int, error) {
	if r.reopenRequested.Swap(false) {
		_ = r.Close() // writes are unbuffered, so nothing is lost
	}
	if r.file != nil && r.isRegular && r.size > 0 && r.size+int64(len(line)) > r.maxBytes {
		r.rotate()
	}
	if r.file == nil {
		if err := r.open(); err != nil {
			return 0, err
		}
	}
	if r.endsMidLine {
		if _, err := io.WriteString(r.file, "\n"); err != nil {
			return 0, err
		}
		r.endsMidLine = false
	}
	n, err := r.file.Write(line)
	r.size += int64(n)
	r.endsMidLine = n > 0 && n < len(line)
	return n, err
}

// rotate renames the files. If renaming is not permitted, the file keeps growing and must be
// rotated externally.
func (r *rotatingFile) rotate() {
	// Shift the backups only up to the first unused number. Otherwise, if the current file cannot be
	// renamed, every retry would discard another backup.
	unused := 1
	for ; unused < r.maxBackups; unused++ {
		if _, err := os.Lstat(r.backupPath(unused)); err != nil {
			break
		}
	}
	for i := unused; i > 1; i-- {
		_ = os.Rename(r.backupPath(i-1), r.backupPath(i))
	}
	if os.Rename(r.path, r.backupPath(1)) == nil {
		_ = r.Close()
	}
}

// backupPath returns the path of the i-th most recent rotated file.
func (r *rotatingFile) backupPath(i int) string { return fmt.Sprintf("%s.%d", r.path, i) }

// Reopen reopens the file before the next write. It is safe for concurrent use.
func (r *rotatingFile) Reopen() { r.reopenRequested.Store(true) }

// Close closes the file. A later write reopens it.
func (r *rotatingFile) Close() error {
	if r.file == nil {
		return nil
	}
	err := r.file.Close()
	r.file = nil
	return err
}
