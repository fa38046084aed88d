package storage

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// failureMarkerFile is an empty file in the data directory. It records that a process stopped after
// a storage failure, and its modification time records when.
const failureMarkerFile = "FAILED"

// WriteFailureMarker durably creates the failure marker in dir. File operations cannot be canceled,
// so after the timeout WriteFailureMarker returns an error and leaves the write running.
func WriteFailureMarker(fsys vfs.FS, dir string, timeout time.Duration) error {
	return writeMarker(fsys, dir, failureMarkerFile, timeout)
}

// writeMarker durably creates an empty file, or gives up waiting after the timeout.
func writeMarker(fsys vfs.FS, dir, name string, timeout time.Duration) error {
	done := make(chan error, 1)
	go func() {
		f, err := fsys.Create(fsys.PathJoin(dir, name), vfs.WriteCategoryUnspecified)
		if err == nil {
			err = errors.Join(f.Sync(), f.Close(), syncDir(fsys, dir))
		}
		done <- err
	}()
	select {
	case err := <-done:
		return err
	case <-time.After(timeout):
		return fmt.Errorf("storage: the disk did not respond within %v", timeout)
	}
}

// ConsumeFailureMarker deletes the failure marker in dir and returns when it was written, even if
// the deletion fails. It returns the zero time if there is no marker.
func ConsumeFailureMarker(fsys vfs.FS, dir string) (failedAt time.Time, err error) {
	path := fsys.PathJoin(dir, failureMarkerFile)
	switch info, err := fsys.Stat(path); {
	case errors.Is(err, fs.ErrNotExist):
		return time.Time{}, nil
	case err != nil:
		return time.Time{}, err
	default:
		failedAt = cmp.Or(info.ModTime(), time.Unix(0, 0)) // a file system may keep no times
	}
	return failedAt, errors.Join(fsys.Remove(path), syncDir(fsys, dir))
}

// HasFailureMarker reports whether dir is known to have a failure marker.
func HasFailureMarker(fsys vfs.FS, dir string) bool {
	_, err := fsys.Stat(fsys.PathJoin(dir, failureMarkerFile))
	return err == nil
}

// maxCompactionHold bounds the wait for ResumeCompactions, because a write may be waiting for a compaction.
const maxCompactionHold = time.Minute

// ResumeCompactions ends the pause of up to a minute that Open begins if it finds a failure marker. A compaction
// that has read a bad block would otherwise fail each new process before it can act.
func (s *Store) ResumeCompactions() { s.engine.scheduler.hold(0) }
