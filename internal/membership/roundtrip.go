package membership

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/ring"
)

// numRecentPings is the number of pings whose minimum is a node's round trip.
const numRecentPings = 4

// recentPings holds the durations of the last pings that a node answered.
type recentPings struct {
	durations []time.Duration // guarded by Detector.mu
	minNanos  atomic.Int64
}

// RecordPing records the duration of a ping that the node answered.
func (d *Detector) RecordPing(id ring.NodeID, took time.Duration) {
	h := (*d.nodes.Load())[id]
	if h == nil || took < 0 {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	p := &h.pings
	if len(p.durations) == numRecentPings {
		p.durations = slices.Delete(p.durations, 0, 1)
	}
	p.durations = append(p.durations, took)
	p.minNanos.Store(max(int64(slices.Min(p.durations)), 1)) // 0 means that none was measured
}

// RoundTrip returns the node's shortest recent ping time, or 0 if none has been measured. Unlike
// Latency, it measures distance rather than load. It is lock-free.
func (d *Detector) RoundTrip(id ring.NodeID) time.Duration {
	if h := (*d.nodes.Load())[id]; h != nil {
		return time.Duration(h.pings.minNanos.Load())
	}
	return 0
}
