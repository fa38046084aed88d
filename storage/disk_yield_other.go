//go:build !linux

package storage

import "github.com/cockroachdb/pebble/v2/vfs"

// yielding returns fs unchanged on this platform.
func yielding(fs vfs.FS) vfs.FS { return fs }
