package topology

import (
	"context"
	"errors"
	"fmt"

	"github.com/starling-db/starling/internal/base/retrylog"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/transfer"
	"github.com/starling-db/starling/ring"
)

// ErrDeparted is returned by Run after the node has left its cluster and handed off all its data.
var ErrDeparted = errors.New("the node has left the cluster and handed off all its data")

// errMarkedLost stops a node that returns after an operator has marked it as permanently lost.
var errMarkedLost = errors.New(
	"this node cannot rejoin because an operator marked it as permanently lost while it was still a member. " +
		"Keep its data directory if you may need the data. " +
		"To join again, start the node with a new, empty data directory")

// retireIfRemoved runs on a node that is not an active member. On a former member, it waits until
// the node's data has been handed off, and then returns ErrDeparted, which stops the node. Other
// loops do the handoff: they deliver all hints to the current owners, and drop a range once all its
// owners have a complete copy. A node that self-healing removed also waits until it can rejoin.
//
// A node that was never a member keeps running, because it may still be asked to join. A node whose
// join was aborted also keeps running, and hands off the data that it received while joining. A
// node that is marked as lost while it is still in the ring stops immediately.
func (m *Manager) retireIfRemoved(ctx context.Context, e *ring.Epoch, quorums []ring.Quorums) error {
	announced := false // whether a peer has been told that this node's handoff is complete
	hasClients := true
	for lastLogged := ""; workers.Sleep(ctx, RingCheckInterval); {
		snap := m.opts.Metadata.Snapshot()
		_, departed := snap.Departed[m.opts.Self]
		candidate, wasCandidate := snap.AbortedJoins[m.opts.Self]
		switch {
		case departed && snap.Departed[m.opts.Self].HandedOffOrDead && snap.IsMember(m.opts.Self):
			return errMarkedLost
		case e.Joint(), !departed && (!wasCandidate || candidate.HandedOffOrDead && announced):
			continue
		}
		if pending := m.DescribePendingHandoff(e, quorums); pending != "" {
			if pending != lastLogged {
				m.opts.Logger.Info("node is no longer a member; handing off its remaining data", "left", pending)
			}
			lastLogged = pending
			continue
		}
		if !m.mayGiveUpData(ctx) {
			continue
		}
		// Peers reject this node after the announcement, so its clients must leave first.
		if departed && hasClients && !snap.Departed[m.opts.Self].HandedOffOrDead {
			m.opts.LeaveLoadBalancers(ctx)
			hasClients = false
			continue // their last writes may have left hints
		}
		if announced = announced || m.announceDeparture(ctx); announced && departed {
			return ErrDeparted
		}
	}
	return nil
}

// DescribePendingHandoff describes the data that this node has yet to hand off, or returns "" if
// none.
func (m *Manager) DescribePendingHandoff(e *ring.Epoch, quorums []ring.Quorums) string {
	hints := 0
	for _, h := range m.opts.Store.HintStore().Stats() {
		hints += int(h.Items)
	}
	if ranges := len(transfer.LeftoverRanges(e, m.opts.Self, quorums, m.opts.RangeStreamer.HasData)); ranges+hints > 0 {
		return fmt.Sprintf("%d hints, %d token ranges", hints, ranges)
	}
	if !m.opts.Archive.Drained() {
		return "changes that have not been archived yet"
	}
	return ""
}

// announceDeparture records that the handoff is complete and sends the metadata to the live peers.
// It reports whether at least one peer stored the metadata, which is enough for the update to reach
// the whole cluster.
func (m *Manager) announceDeparture(ctx context.Context) bool {
	if err := m.opts.Metadata.MarkHandoffComplete(ctx); err != nil {
		retrylog.Warn(m.opts.Logger, "failed to record that the node has left the cluster", "error", err)
		return false
	}
	announced := false
	for id := range m.opts.View.LivePeers() {
		_, err := m.opts.Metadata.SyncWith(ctx, id)
		announced = announced || err == nil
	}
	return announced
}
