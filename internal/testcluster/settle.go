package testcluster

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/base/testhook"
	"github.com/starling-db/starling/internal/membership"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/admin"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage"
)

const (
	// quietPeriod outlasts the work that no node can report: a gossip suspicion, which is invisible until
	// it expires (in up to 14 nodes), and a write in flight to a fallback, which then stores a hint.
	quietPeriod = 3500 * time.Millisecond
	// settleTimeout allows for the first full backup, which waits for a watermark round.
	settleTimeout = 5 * time.Minute
)

// Settle waits until the running nodes have finished the background work that earlier events caused: they
// agree on the ring and on which nodes are up, and no hint, rebalance, rebuild, recount, index build or
// backup is pending. Hints for a stopped node remain, and backups are awaited only if all members run.
// Restore cut links first.
//
// Periodic work never finishes. To hold it off, set RepairInterval and ScrubRate to zero in
// Options.Configure. Without repair, no tombstone is purged either.
func (c *Cluster) Settle() {
	c.t.Helper()
	start := time.Now()
	for quietSince := start; time.Since(quietSince) < quietPeriod; {
		time.Sleep(100 * time.Millisecond)
		if work := c.pendingWork(quietSince); work != "" {
			if time.Since(start) > settleTimeout {
				c.t.Fatalf("the cluster did not settle in %v: %s", settleTimeout, work)
			}
			quietSince = time.Now()
		}
	}
}

// pendingWork describes some work that Settle must wait for, or returns "". It calls the nodes directly, so
// it needs no credentials and counts as no client request.
func (c *Cluster) pendingWork(quietSince time.Time) string {
	for i, m := range c.members {
		n := c.Node(i)
		if n == nil {
			continue
		}
		work := n.NotReady()
		if work == "" && m.cfg.AutoJoin && !c.opts.ManualRebalance {
			if _, isMember := n.Epoch().DatacenterOf(n.ID()); !isMember {
				work = "the node has yet to join the ring"
			}
		}
		if work == "" {
			since := quietSince.Add(time.Duration(m.clockOffsetNanos.Load()))
			work = cmp.Or(c.pendingPeerWork(n, since), c.pendingClusterWork(n), pendingStorageWork(n.Store()))
		}
		if work != "" {
			return c.Name(i) + ": " + work
		}
	}
	return ""
}

// pendingPeerWork checks a node's dealings with the other running nodes. quietSince is on the node's clock.
func (c *Cluster) pendingPeerWork(n *node.Node, quietSince time.Time) string {
	hints := n.Store().HintStore()
	for i := range c.members {
		peer := c.Node(i)
		if peer == nil || peer == n {
			continue
		}
		isForPeer := func(h storage.OverflowHint) bool { return h.Target == storage.NodeID(peer.ID()) }
		switch seen, ok := testhook.Component[membership.Membership](n).Node(peer.ID()); {
		case !ok || seen.StateSince.After(quietSince): // a false death can be refuted between two polls
			return "gossip about " + peer.Name() + " has not ended"
		case peer.Epoch() == nil || peer.Epoch().Number != n.Epoch().Number:
			return peer.Name() + " has another ring epoch"
		case hints.HasHints(storage.NodeID(peer.ID())) || slices.ContainsFunc(hints.Overflows(), isForPeer):
			return "hints for " + peer.Name() + " are pending"
		}
	}
	return ""
}

func (c *Cluster) pendingClusterWork(n *node.Node) string {
	ctx, cancel := context.WithTimeout(context.Background(), DefaultTimeout)
	defer cancel()
	status, err := testhook.Component[admin.Service](n).Status(ctx, &pb.StatusRequest{Local: true})
	if err != nil {
		return err.Error()
	}
	allMembersRun := true
	for _, s := range status.GetNodes() {
		runs := c.isRunning(s.GetId())
		allMembersRun = allMembersRun && (runs || !s.GetMember())
		switch {
		case runs != (s.GetLiveness() == pb.Liveness_LIVENESS_ALIVE && s.GetReady()), s.GetLiveness() == pb.Liveness_LIVENESS_SUSPECT:
			return fmt.Sprintf("%s appears as %v, ready: %t", s.GetName(), s.GetLiveness(), s.GetReady())
		case s.GetMissingRanges() > 0 || s.GetLag().GetRebuilding() > 0:
			return s.GetName() + " is streaming or rebuilding"
		}
	}
	if n.Epoch().Joint() && !c.opts.ManualRebalance {
		return "a rebalance is in progress"
	}
	archive := testhook.Component[backup.Service](n).Monitor.Describe()
	if allMembersRun && archive.GetOn() && (!archive.GetFullBackup().GetDone() || archive.GetLossMs() > 0) {
		return fmt.Sprintf("the archive is behind: %v", archive)
	}
	return ""
}

func (c *Cluster) isRunning(id []byte) bool {
	for i := range c.members {
		if n := c.Node(i); n != nil && n.ID() == [16]byte(id) {
			return true
		}
	}
	return false
}

func pendingStorageWork(s *storage.Store) string {
	if s.MerkleTrees().NeedsRecount() || s.MerkleTrees().HasUncountedSizes() {
		return "a recount is pending"
	}
	for id, progress := range s.Indexes().Progress() {
		if _, counted := s.Indexes().Counts(id); !counted || progress < 1 {
			return "an index is being built or counted"
		}
	}
	return ""
}
