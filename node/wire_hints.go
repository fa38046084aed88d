package node

import (
	"context"
	"time"

	"github.com/starling-db/starling/hinted"
	"github.com/starling-db/starling/node/handoff"
	"github.com/starling-db/starling/node/replag"
)

// openHints creates the hint replayer.
func (n *Node) openHints() {
	sender := handoff.NewSender(n.view, n.peers, n.coordinator, n.lateWrites)
	n.hintReplayer = hinted.New(hinted.Options{
		Store: n.store.HintStore(), Members: n.view, Sender: sender, BatchItems: sender.BatchItems,
		Budget: n.backgroundBudget, Now: n.opts.Now, Rand: n.jitterRand, Logger: n.log,
		BeginPass: n.replicationLag.BeginPass, IsDiskFull: n.view.IsDiskFull,
	})
	n.rangeStreamer.SetOwnerWriter(sender)
	n.replicas.SetHintReplayer(n.hintReplayer)
}

// locateHintBacklogs lets garbage collection proceed in the partitions that an old backlog does not cover.
func (n *Node) locateHintBacklogs(ctx context.Context) {
	if err := n.store.HintStore().LocateBacklogs(ctx); err != nil && ctx.Err() == nil {
		n.log.Warn("failed to scan the hints; garbage collection waits until they are delivered", "error", err)
	}
}

// openReplicationLag creates the monitor of the replication lag between datacenters.
func (n *Node) openReplicationLag() {
	n.replicationLag = replag.New(replag.Options{
		Store: n.store, Clock: n.clock, View: n.view, Status: n.status, Peers: n.peers, Rounds: n.watermarkRounds,
		Writes: n.coordinator.Deliveries(), Log: n.log,
	})
}

// replicaStaleness connects the replicas to the monitor, which is created after them.
func (n *Node) replicaStaleness(epoch uint64, group int) (time.Duration, bool) {
	return n.replicationLag.Staleness(epoch, group)
}
