package storage

import (
	"strings"
	"sync"
)

// recoveredLogs postpones the removal of write-ahead logs until the database is open. During
// recovery, Pebble removes the logs that it has flushed before it creates a new one. After a failure
// in between, the directory would seem to have lost its log (see checkNewestWALExists).
type recoveredLogs struct {
	mu       sync.Mutex
	released bool
	paths    []string
}

// postpone reports whether the removal of a file must wait for release.
func (r *recoveredLogs) postpone(path string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.released || !strings.HasSuffix(path, ".log") {
		return false
	}
	r.paths = append(r.paths, path)
	return true
}

// release returns the postponed files, which the caller must remove.
func (r *recoveredLogs) release() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.released = true
	return r.paths
}
