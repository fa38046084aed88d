package client

import (
	"sync"
	"time"
)

// recentBucketTTL is how long a new bucket may take to propagate to all live nodes.
const recentBucketTTL = 10 * time.Second

// recentBuckets tracks the buckets that this Client created within the last recentBucketTTL. Some
// nodes may not know them yet, so the Client retries unknown-bucket errors for them.
type recentBuckets struct {
	mu        sync.Mutex
	createdAt map[string]time.Time
}

func (f *recentBuckets) add(name string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.createdAt == nil {
		f.createdAt = make(map[string]time.Time)
	}
	for old, at := range f.createdAt {
		if time.Since(at) > recentBucketTTL {
			delete(f.createdAt, old)
		}
	}
	f.createdAt[name] = time.Now()
}

func (f *recentBuckets) has(name string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	at, ok := f.createdAt[name]
	return ok && time.Since(at) <= recentBucketTTL
}
