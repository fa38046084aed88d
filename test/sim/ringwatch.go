package sim

import (
	"context"
	"time"

	"github.com/starling-db/starling/internal/transfer"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/check/ringlog"
	"github.com/starling-db/starling/test/history"
)

const observeRingEvery = 100 * time.Millisecond

// ringWatcher records when items change owners. It inspects the nodes directly: a request would
// spread the newest epoch, and so remove the stale nodes that the simulation is meant to have.
type ringWatcher struct {
	c     *cluster
	start time.Time // time 0 of the history
	// members are the nodes that were in any observed layout.
	members map[ring.NodeID]bool
	log     ringlog.Log
}

func newRingWatcher(c *cluster, start time.Time) *ringWatcher {
	return &ringWatcher{c: c, start: start, members: map[ring.NodeID]bool{}}
}

func (w *ringWatcher) run(ctx context.Context) {
	for w.observe(); sleep(ctx, observeRingEvery) == nil; {
		w.observe()
	}
}

// observe adds an observation to the log. It adds none while a node is down but may restart with
// its data, because that node's epoch and hints are unknown.
func (w *ringWatcher) observe() {
	o := ringlog.Observation{Start: time.Since(w.start)}
	epochs, marks := map[ring.NodeID]uint64{}, map[ring.NodeID][]storage.CompletedTransfer{}
	for i, m := range w.c.members {
		m.mu.Lock()
		n, gone := m.node, m.hasLeft || m.id.IsZero()
		m.mu.Unlock()
		if n == nil && !gone {
			return
		}
		if n == nil || n.Epoch() == nil {
			continue
		}
		complete, err := n.Store().TransferLog().Completed()
		for _, h := range n.Store().HintStore().Stats() {
			o.HasHints = o.HasHints || h.Items > 0
		}
		e := n.Epoch()
		if err != nil || w.c.runningNode(i) != n {
			return
		}
		epochs[n.ID()], marks[n.ID()] = e.Number, complete
		if o.Epoch == nil || e.Number > o.Epoch.Number {
			o.Epoch = e
		}
		for _, member := range e.Base.Members() {
			w.members[member.ID] = true
		}
	}
	if o.Epoch == nil {
		return
	}
	o.End, o.Oldest = time.Since(w.start), o.Epoch.Number
	for id, number := range epochs {
		if w.members[id] {
			o.Oldest = min(o.Oldest, number)
		}
	}
	o.IsStreaming = func(owner ring.NodeID, p, group int) bool {
		defaults := []ring.Quorums{{N: group, R: ring.Majority, W: ring.Majority}}
		return transfer.ReplicaStateOf(o.Epoch, owner, p, group, defaults, marks[owner]) != transfer.ReplicaComplete
	}
	w.log = append(w.log, o)
}

// ownerChanges returns the owner changes for the operations of h.
func (r *run) ownerChanges(h *history.Run) []history.OwnerChange {
	if r.ringWatcher == nil {
		return nil
	}
	return r.ringWatcher.log.OwnerChanges(h, r.bucketIDs)
}
