package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"
)

// chunkSize is the maximum number of bytes that one file system call (see fsSession) reads or
// writes.
const chunkSize = 1 << 20

// dirBackend stores each object as a file.
type dirBackend struct {
	root    string
	timeout time.Duration // limit for one file system call; see fsSession
	// markerSeen is set once the root has been seen to contain the marker file that identifies an
	// archive. From then on, a root without the marker is an empty mount point, not an empty
	// archive.
	markerSeen atomic.Bool
	// openRoot is os.OpenRoot, except in tests.
	openRoot func(string) (*os.Root, error)
}

func openDirectory(root string, o Options) (*Store, error) {
	root, err := filepath.Abs(root)
	if err != nil {
		return nil, fmt.Errorf("archive %s: %w", root, err)
	}
	if o.ObjectLockDuration > 0 {
		return nil, fmt.Errorf(
			"archive %s: object lock is not supported for directories; "+
				"use S3-compatible storage, or remove the object lock setting", root)
	}
	return (&dirBackend{root: root, timeout: fsCallTimeout, openRoot: os.OpenRoot}).store(), nil
}

func (d *dirBackend) store() *Store {
	return &Store{Backend: d, Location: "file://" + filepath.ToSlash(d.root), ListsWholeFolders: true}
}

func (d *dirBackend) Create(ctx context.Context, name string, object io.Reader, size int64) error {
	return d.wrapError(d.write(ctx, name, object, size, publishIfAbsent))
}

func (d *dirBackend) Replace(ctx context.Context, name string, object io.Reader, size int64) error {
	return d.wrapError(d.write(ctx, name, object, size, (*os.Root).Rename))
}

func (d *dirBackend) Lock(context.Context, string, time.Time) error {
	return fmt.Errorf("archive %s: directories have no object lock: %w", d.root, errors.ErrUnsupported)
}

// wrapError adds the location to an error, and makes it match ErrNotFound or ErrDenied if
// appropriate.
func (d *dirBackend) wrapError(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, fs.ErrNotExist):
		err = fmt.Errorf("%w: %w", ErrNotFound, err)
	case errors.Is(err, fs.ErrPermission):
		err = fmt.Errorf("%w: %w", ErrDenied, err)
	}
	return fmt.Errorf("archive %s: %w", d.root, err)
}

// beginSession starts an fsSession, which runs the system calls of one operation with timeouts.
// Under one timeout, it opens the root directory, checks for the file that identifies an archive,
// and calls first. All paths are resolved relative to the open root, so the operation stays on the
// file system that was checked. On success, the caller must close the session.
func (d *dirBackend) beginSession(ctx context.Context, first func(*fsSession, *os.Root) error) (*fsSession, error) {
	if n := hungFSCalls.add(d.root, 0); n >= maxHungFSCalls {
		return nil, fmt.Errorf("%w: the file system has not responded to %d earlier requests", ErrUnavailable, n)
	}
	s := &fsSession{ctx: ctx, root: d.root, timeout: d.timeout}
	err := s.do(func() error {
		root, err := d.openRoot(d.root)
		if err != nil {
			return d.translateUnmountedError(err)
		}
		s.onClose(func() { _ = root.Close() })
		switch _, err := root.Lstat(markerName); {
		case err == nil:
			d.markerSeen.Store(true)
		case d.markerSeen.Load():
			return d.translateUnmountedError(err)
		}
		return first(s, root)
	})
	if err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}

// translateUnmountedError handles a "not found" error for the root directory or the archive's
// marker file. If the marker was seen earlier, the volume has probably been unmounted. The result
// is then ErrUnavailable, so that callers do not conclude that objects are missing.
func (d *dirBackend) translateUnmountedError(err error) error {
	if d.markerSeen.Load() && errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf(
			"%w: the file %q has disappeared from the directory; check that the volume is mounted",
			ErrUnavailable, markerName)
	}
	return err
}

func (d *dirBackend) Read(ctx context.Context, name string, from, size int64) (io.ReadCloser, error) {
	r := &fileReader{backend: d, offset: from}
	s, err := d.beginSession(ctx, func(s *fsSession, root *os.Root) (err error) {
		// Without O_NONBLOCK, opening a FIFO waits for a writer.
		if r.file, err = root.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0); err != nil {
			return err
		}
		s.onClose(func() { _ = r.file.Close() })
		info, err := r.file.Stat()
		if err != nil {
			return err
		}
		if !info.Mode().IsRegular() {
			return fmt.Errorf("%s is not a regular file: %w", name, fs.ErrNotExist)
		}
		r.remaining = max(0, min(size, info.Size()-from))
		r.buffer = make([]byte, min(r.remaining, chunkSize))
		return r.fill()
	})
	if err != nil {
		return nil, d.wrapError(err)
	}
	r.session = s
	return r, nil
}

// fileReader reads a range of a file. It reads into its own buffer rather than the caller's,
// because a system call that has timed out keeps running (see fsSession) and may fill the buffer
// later.
type fileReader struct {
	backend           *dirBackend
	session           *fsSession
	file              *os.File
	offset, remaining int64 // the part of the range that has not been buffered
	buffer, unread    []byte
	err               error
}

// fill reads the next chunk into r.buffer. It must run inside fsSession.do, because the read can
// hang.
func (r *fileReader) fill() error {
	n, err := r.file.ReadAt(r.buffer[:min(r.remaining, chunkSize)], r.offset)
	r.unread, r.offset, r.remaining = r.buffer[:n], r.offset+int64(n), r.remaining-int64(n)
	if errors.Is(err, io.EOF) {
		r.remaining, err = 0, nil
	}
	return err
}

// Read implements io.Reader.
func (r *fileReader) Read(p []byte) (int, error) {
	for r.err == nil && len(r.unread) == 0 {
		if r.remaining == 0 {
			return 0, io.EOF
		}
		r.err = r.backend.wrapError(r.session.do(r.fill))
	}
	if r.err != nil {
		return 0, r.err
	}
	n := copy(p, r.unread)
	r.unread = r.unread[n:]
	return n, nil
}

// Close implements io.Closer.
func (r *fileReader) Close() error {
	r.session.close()
	return nil
}

func (d *dirBackend) Delete(ctx context.Context, name string) error {
	s, err := d.beginSession(ctx, func(_ *fsSession, root *os.Root) error { return root.Remove(name) })
	if err == nil {
		s.close()
	} else if !errors.Is(err, fs.ErrNotExist) {
		return d.wrapError(err)
	}
	return nil
}
