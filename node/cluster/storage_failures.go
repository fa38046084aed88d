package cluster

import (
	"sync"
	"time"

	"github.com/starling-db/starling/ring"
)

// storageFailureRetention is how long a storage failure is reported.
const storageFailureRetention = time.Hour

// storageFailures records which nodes recently stopped after a storage failure. Such a node exits
// before its metrics can be scraped, so its peers report the failure instead, as does the node
// itself after a restart.
type storageFailures struct {
	mu       sync.Mutex
	failedAt map[ring.NodeID]time.Duration // time of each node's failure, from Options.MonotonicNow
}

// RecordStorageFailure records that node id, which may be this node, stopped after a storage
// failure. age is how long ago the failure occurred.
func (v *View) RecordStorageFailure(id ring.NodeID, age time.Duration) {
	f := &v.storageFailures
	f.mu.Lock()
	defer f.mu.Unlock()
	f.failedAt[id] = v.monotonicNow() - age
}

// StorageFailures returns the age of each storage failure of the last hour, by node name.
func (v *View) StorageFailures() map[string]time.Duration {
	f, ages := &v.storageFailures, map[string]time.Duration{}
	f.mu.Lock()
	defer f.mu.Unlock()
	for id, at := range f.failedAt {
		name, age := v.Name(id), v.monotonicNow()-at
		if age > storageFailureRetention {
			delete(f.failedAt, id)
		} else if other, found := ages[name]; !found || age < other { // a replacement can reuse a name
			ages[name] = age
		}
	}
	return ages
}
