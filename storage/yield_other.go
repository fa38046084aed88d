//go:build !linux

package storage

import "github.com/cockroachdb/pebble/v2/vfs"

// yielding changes nothing on this system.
func yielding(fs vfs.FS) vfs.FS { return fs }
