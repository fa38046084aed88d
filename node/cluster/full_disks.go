package cluster

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/starling-db/starling/ring"
)

// fullDisks lists the nodes that last reported a full disk. Every request reads it.
type fullDisks struct {
	mu     sync.Mutex                    // serializes changes
	nodes  atomic.Pointer[[]ring.NodeID] // immutable and sorted
	latest map[ring.NodeID]DiskReport    // guarded by mu
}

// DiskReport says whether a node's disk is full.
type DiskReport struct {
	Full bool
	// Process identifies the reporting process, which numbers its reports in order.
	Process, Number uint64
}

// IsDiskFull reports whether a node's latest report said that its disk is full.
func (v *View) IsDiskFull(id ring.NodeID) bool {
	nodes := v.fullDisks.nodes.Load()
	if nodes == nil {
		return false
	}
	_, found := slices.BinarySearchFunc(*nodes, id, ring.NodeID.Compare)
	return found
}

// HasFullDisks reports whether IsDiskFull is true for any member.
func (v *View) HasFullDisks() bool {
	nodes := v.fullDisks.nodes.Load()
	return nodes != nil && slices.ContainsFunc(*nodes, v.meta.Snapshot().IsMember)
}

// RecordDiskReport records the report of a peer or of the local node, unless a later one has overtaken it.
func (v *View) RecordDiskReport(id ring.NodeID, report DiskReport) {
	v.fullDisks.mu.Lock()
	defer v.fullDisks.mu.Unlock()
	if latest := v.fullDisks.latest[id]; latest.Process == report.Process && latest.Number > report.Number {
		return
	}
	if v.fullDisks.latest == nil {
		v.fullDisks.latest = make(map[ring.NodeID]DiskReport)
	}
	v.fullDisks.latest[id] = report
	var nodes []ring.NodeID
	if current := v.fullDisks.nodes.Load(); current != nil {
		nodes = *current
	}
	switch i, wasFull := slices.BinarySearchFunc(nodes, id, ring.NodeID.Compare); {
	case report.Full && !wasFull:
		v.fullDisks.nodes.Store(new(slices.Insert(slices.Clone(nodes), i, id)))
	case !report.Full && wasFull:
		v.fullDisks.nodes.Store(new(slices.Delete(slices.Clone(nodes), i, i+1)))
	}
}
