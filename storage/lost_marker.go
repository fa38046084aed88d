package storage

import (
	"errors"
	"io/fs"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// lostMarkerFile is an empty file in the data directory. It records that the cluster has removed the
// node as permanently lost. Only an operator deletes it.
const lostMarkerFile = "LOST"

// WriteLostMarker durably creates the lost marker in dir. See WriteFailureMarker for the timeout.
func WriteLostMarker(fsys vfs.FS, dir string, timeout time.Duration) error {
	return writeMarker(fsys, dir, lostMarkerFile, timeout)
}

// HasLostMarker reports whether dir contains the lost marker.
func HasLostMarker(fsys vfs.FS, dir string) (bool, error) {
	_, err := fsys.Stat(fsys.PathJoin(dir, lostMarkerFile))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}
