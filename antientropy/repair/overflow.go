package repair

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/starling-db/starling/antientropy"
	"github.com/starling-db/starling/internal/base/backoff"
	"github.com/starling-db/starling/internal/base/retrylog"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// overflowBackoff spaces out the checks for overflow hints. The delay grows while every check
// starts a repair, because repairs fail or hints continue to be skipped.
var overflowBackoff = backoff.Policy{Min: time.Second, Max: 30 * time.Second}

// RunOverflowRepair delivers overflow hints (see storage.OverflowHint) until ctx is done. Like
// hinted handoff, it runs regardless of the repair interval and the repair window.
func (s *Sessions) RunOverflowRepair(ctx context.Context) {
	attempts := 0
	for workers.Sleep(ctx, overflowBackoff.Delay(attempts)) {
		if s.repairOverflows(ctx) {
			attempts++
		} else {
			attempts = 0
		}
	}
}

// repairOverflows reports whether it started a repair.
func (s *Sessions) repairOverflows(ctx context.Context) (started bool) {
	hints := s.opts.Store.HintStore()
	for _, h := range hints.Overflows() {
		snap := s.opts.Metadata.Snapshot()
		peers, ready := s.overflowRecipients(snap, h)
		if !ready {
			continue
		}
		started = true
		err := hints.DeliverOverflow(ctx, h, func() error { return s.syncFully(ctx, snap.Epoch.Number, peers) })
		isPending := func(o storage.OverflowHint) bool { return o.Target == h.Target }
		if err == nil && !slices.ContainsFunc(hints.Overflows(), isPending) {
			s.opts.Logger.Info("delivered the writes that exceeded the hint quota", "target", s.opts.Members.Name(ring.NodeID(h.Target)))
		} else if err != nil && ctx.Err() == nil {
			retrylog.Warn(s.opts.Logger, "failed to deliver the writes that exceeded the hint quota; will retry",
				"target", s.opts.Members.Name(ring.NodeID(h.Target)), "error", err)
		}
	}
	return started
}

// overflowRecipients returns the nodes that may lack the writes of h, and whether repair can deliver
// the writes now. After a ring change, any owner may have taken the target's place, and handovers
// deliver the writes in the partitions that this node has lost.
func (s *Sessions) overflowRecipients(snap *metadata.Snapshot, h storage.OverflowHint) ([]ring.NodeID, bool) {
	if snap.Epoch.Joint() || s.opts.Store.MerkleTrees().NeedsRecount() {
		return nil, false
	}
	target := ring.NodeID(h.Target)
	if snap.IsMember(s.opts.Self) && snap.IsMember(target) && !s.opts.Members.FullyHealthy(target) {
		return nil, false
	}
	if h.Epoch == snap.Epoch.Number {
		return []ring.NodeID{target}, true
	}
	var peers []ring.NodeID
	for _, m := range snap.Members() {
		if m.ID == s.opts.Self || len(s.Plan(m.ID).Groups) == 0 {
			continue
		}
		if !s.opts.Members.FullyHealthy(m.ID) {
			return nil, false
		}
		peers = append(peers, m.ID)
	}
	return peers, !s.anyHandoverPending(snap)
}

func (s *Sessions) anyHandoverPending(snap *metadata.Snapshot) bool {
	groups := make(map[int]bool)
	for _, b := range snap.Buckets() {
		groups[b.ReplicationGroup] = true
	}
	for group := range groups {
		for p := range snap.Epoch.Partitions() {
			if s.opts.Handovers.HandoverPending(snap.Epoch, p, group) {
				return true
			}
		}
	}
	return false
}

// syncFully returns nil if it has repaired all that this node shares with the peers at an epoch.
func (s *Sessions) syncFully(ctx context.Context, epoch uint64, peers []ring.NodeID) error {
	unresolved := 0
	for _, id := range peers {
		for _, shared := range s.Plan(id).Groups {
			result, err := s.runner.Sync(ctx, id, antientropy.Scope{Group: shared.Group, Partitions: shared.Partitions})
			if err != nil {
				return err
			}
			unresolved += len(result.GetDoubtful())
		}
	}
	if unresolved > 0 {
		return fmt.Errorf("%d partitions may still differ", unresolved)
	}
	if now := s.opts.Metadata.Epoch().Number; now != epoch {
		return fmt.Errorf("the ring changed from epoch %d to %d during the repair", epoch, now)
	}
	return nil
}
