package storage

import (
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// A FenceMarker is the name of an empty file that keeps a node from starting on its data directory.
// Only an operator deletes it.
type FenceMarker string

const (
	// LostMarker records that the cluster has removed the node as permanently lost.
	LostMarker FenceMarker = "LOST"
	// DuplicateMarker records that another process was running on a copy of the directory.
	DuplicateMarker FenceMarker = "DUPLICATE"
	// DamagedMarker records that self-healing has removed the node, and that its storage keeps failing.
	DamagedMarker FenceMarker = "DAMAGED"
)

// Write durably creates the marker in dir. See WriteFailureMarker for the timeout.
func (m FenceMarker) Write(fsys vfs.FS, dir string, timeout time.Duration) error {
	return writeMarker(fsys, dir, string(m), timeout)
}

// Exists reports whether dir contains the marker.
func (m FenceMarker) Exists(fsys vfs.FS, dir string) (bool, error) {
	return (&directory{fs: fsys, path: dir}).has(string(m))
}
