package store

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"time"
)

const (
	// tempPrefix is the name prefix of files that are being written.
	tempPrefix = ".tmp-"
	// minSyncBytesPerSecond is the lowest expected fsync throughput in bytes per second. It scales
	// the timeout with the file size.
	minSyncBytesPerSecond = 256 << 10
)

// write writes and syncs a temporary file, and calls publish to give it the object's name. The
// temporary name is unique, because another node or an abandoned attempt may be writing the same
// object.
func (d *dirBackend) write(ctx context.Context, name string, object io.Reader, size int64,
	publish func(root *os.Root, temp, name string) error,
) error {
	if err := checkName(name); err != nil {
		return err
	}
	var root *os.Root
	var file *os.File
	temp := path.Join(path.Dir(name), tempPrefix+rand.Text())
	s, err := d.beginSession(ctx, func(s *fsSession, opened *os.Root) (err error) {
		root = opened
		if file, err = createFile(root, temp); err == nil {
			s.onClose(func() { _, _ = file.Close(), root.Remove(temp) })
		}
		return err
	})
	if err != nil {
		return err
	}
	defer s.close()
	n, err := io.Copy(&fileWriter{session: s, file: file}, object)
	if err == nil && n != size {
		err = fmt.Errorf("object has %d bytes, expected %d", n, size)
	}
	if err == nil {
		err = s.doWithTimeout(d.timeout+time.Duration(size/minSyncBytesPerSecond)*time.Second, func() error {
			return errors.Join(file.Sync(), file.Close())
		})
	}
	if err != nil {
		return err
	}
	return s.do(func() error {
		err := publish(root, temp, name)
		// Sync the directory even if the object already exists. The caller may treat that object as
		// durable, but its writer may not have synced the directory yet.
		if err == nil || errors.Is(err, ErrExists) {
			if err := syncDirectory(root, path.Dir(name)); err != nil {
				return err
			}
		}
		if err == nil && name == markerName {
			d.markerSeen.Store(true)
		}
		return err
	})
}

// fileWriter writes to a file. It first copies the caller's data to its own buffer, because a
// system call that has timed out keeps running (see fsSession) and may read the buffer later.
type fileWriter struct {
	session *fsSession
	file    *os.File
	buffer  []byte
}

// Write implements io.Writer. It must not be called again after an error.
func (w *fileWriter) Write(p []byte) (n int, err error) {
	for n < len(p) {
		chunk := append(w.buffer[:0], p[n:min(len(p), n+chunkSize)]...)
		if err := w.session.do(func() error { _, err := w.file.Write(chunk); return err }); err != nil {
			return n, err
		}
		w.buffer, n = chunk, n+len(chunk)
	}
	return n, nil
}

// publishIfAbsent gives a temporary file its name, unless that name is taken. Unlike a rename, a hard
// link never replaces a file. On file systems without hard links, such as FAT and some SMB shares,
// the check and the rename are separate steps.
func publishIfAbsent(root *os.Root, temp, name string) error {
	linkErr := root.Link(temp, name)
	if linkErr == nil {
		return nil
	}
	switch info, err := root.Lstat(name); {
	case errors.Is(err, fs.ErrNotExist) && !errors.Is(linkErr, fs.ErrExist):
		return root.Rename(temp, name)
	case err != nil:
		return linkErr
	case !info.Mode().IsRegular():
		return fmt.Errorf("%s exists and is not a regular file; remove it", name)
	}
	return fmt.Errorf("%s: %w", name, ErrExists)
}

// createFile creates a file and its parent directories.
func createFile(root *os.Root, name string) (*os.File, error) {
	rootInfo, err := root.Stat(".")
	if err != nil {
		return nil, err
	}
	if err := makeDirectory(root, path.Dir(name), rootInfo); err != nil {
		return nil, err
	}
	mode := 0o600 | rootInfo.Mode()&0o044 // objects are immutable, so other users need only read access
	file, err := root.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_WRONLY, mode)
	if err == nil {
		inheritPermissions(file, rootInfo, mode)
	}
	return file, err
}

// makeDirectory creates dir and its parents. It also adds the archive root's permissions to
// existing directories that lack them, such as those left by a crash or created under a strict
// umask.
func makeDirectory(root *os.Root, dir string, rootInfo fs.FileInfo) error {
	if dir == "." {
		return nil
	}
	if err := makeDirectory(root, path.Dir(dir), rootInfo); err != nil {
		return err
	}
	mode := 0o700 | rootInfo.Mode()&(fs.ModePerm|fs.ModeSetgid|fs.ModeSticky)
	info, err := root.Lstat(dir)
	isNew := errors.Is(err, fs.ErrNotExist)
	switch {
	case isNew:
		if err := root.Mkdir(dir, mode.Perm()); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	case err != nil:
		return err
	case !info.IsDir(): // List does not follow symbolic links, so it would miss the object
		return fmt.Errorf("%s is not a directory; symbolic links inside an archive are not supported", dir)
	case info.Mode().Perm()&mode == mode.Perm():
		return nil
	default:
		mode |= info.Mode().Perm()
	}
	f, err := root.Open(dir)
	if err != nil {
		return err
	}
	inheritPermissions(f, rootInfo, mode)
	if err := f.Close(); err != nil || !isNew {
		return err
	}
	return syncDirectory(root, path.Dir(dir))
}

// inheritPermissions gives f the archive root's group and the given mode, regardless of the umask,
// so that everyone who may use the root may also use f. When run as the superuser, it also gives f
// the same owner as the archive root. Failures are ignored, because some file systems have fixed
// owners and modes.
func inheritPermissions(f *os.File, rootInfo fs.FileInfo, mode fs.FileMode) {
	inheritOwner(f, rootInfo)
	if f.Chmod(mode) != nil {
		// Retry without the setgid bit, which systemd's RestrictSUIDSGID option forbids.
		_ = f.Chmod(mode &^ fs.ModeSetgid)
	}
}

func syncDirectory(root *os.Root, dir string) error {
	f, err := root.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
