package node

import (
	"context"
	"log/slog"

	"github.com/starling-db/starling/antientropy/repair"
	"github.com/starling-db/starling/antientropy/scrub"
	"github.com/starling-db/starling/antientropy/watermark"
	"github.com/starling-db/starling/hinted"
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/membership"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/metadata/propagation"
	"github.com/starling-db/starling/internal/transport"
	"github.com/starling-db/starling/node/activity"
	"github.com/starling-db/starling/node/cluster"
	"github.com/starling-db/starling/node/topology"
)

// eventRouter passes changes of the cluster metadata, of gossip and of peer health to the
// components that must react to them.
type eventRouter struct {
	log *slog.Logger

	// The sources of events.
	metadataManager *metadata.Manager
	membership      *membership.Membership
	detector        *membership.Detector

	// The components that are notified of events.
	view            *cluster.View
	pool            *transport.Pool
	metadataFetcher *propagation.Fetcher
	hintReplayer    *hinted.Replayer
	topology        *topology.Manager
	repairSessions  *repair.Sessions
	watermarkRounds *repair.Rounds
	watermarks      *watermark.Table
	scrubber        *scrub.Scrubber
	archiver        *backup.Archiver
	activity        *activity.Recorder
}

func newEventRouter(n *Node) *eventRouter {
	return &eventRouter{
		log: n.log, metadataManager: n.metadataManager, membership: n.membership, detector: n.failureDetector,
		view: n.view, pool: n.peerPool, metadataFetcher: n.metadataFetcher, hintReplayer: n.hintReplayer,
		topology:       n.topology,
		repairSessions: n.repairSessions, watermarkRounds: n.watermarkRounds, watermarks: n.watermarks,
		scrubber: n.scrubber,
		archiver: n.backup.Archiver, activity: n.activity,
	}
}

// subscribe starts routing events, beginning with the peers that gossip already knows.
func (r *eventRouter) subscribe() {
	r.metadataManager.OnChange(r.onMetadataChange)
	r.membership.Subscribe(r.onGossipUpdate)
	for _, peer := range r.view.Nodes() {
		r.onGossipUpdate(peer)
	}
	r.detector.Subscribe(r.onHealthChange)
}

// onMetadataChange is called after every change to the cluster metadata.
func (r *eventRouter) onMetadataChange() {
	r.membership.ScheduleMetaUpdate()
	// Notify the topology manager even if the ring epoch is unchanged, because a new bucket can
	// change which ranges this node must stream.
	r.topology.OnMetadataChange()
	if r.watermarkRounds.ObserveEpoch() {
		r.wakeBlockedWork()
		r.membership.TriggerRejoin() // the metadata may list nodes that gossip has not discovered yet
		r.hintReplayer.RingChanged()
	}
}

// onGossipUpdate is called whenever gossip reports a change to a node.
func (r *eventRouter) onGossipUpdate(peer membership.Node) {
	r.view.RecordGossipedState(peer)
	if peer.TooOld {
		r.pool.RecheckRelease(transport.NodeID(peer.ID))
	}
	if peer.State != membership.Alive {
		if peer.Meta.GetStorageFailed() {
			r.log.Warn("peer stopped after a storage failure", "node", r.view.Name(peer.ID))
			r.view.RecordStorageFailure(peer.ID, 0)
		}
		return
	}
	r.pool.ResetBackoff(transport.NodeID(peer.ID))
	ready := peer.Meta.GetReady()
	r.view.RecordGossipedReadiness(peer.ID, ready)
	if ready {
		r.hintReplayer.Wake(peer.ID)
	}
	// The Document field is the hash of the peer's cluster metadata.
	if peer.Meta.GetDocument() != r.metadataManager.Fingerprint() {
		r.metadataFetcher.Wake()
	}
}

// onHealthChange is called when the failure detector changes a peer's state. It must not block.
func (r *eventRouter) onHealthChange(c membership.StateChange) {
	level := slog.LevelInfo
	if c.To == membership.Dead && c.From != membership.Left && r.view.Snapshot().IsMember(c.Node) {
		level = slog.LevelWarn
	}
	r.log.Log(context.Background(), level, "peer state changed",
		"node", r.view.Name(c.Node), "from", c.From, "to", c.To, "why", c.Reason)
	r.activity.RecordPeerState(r.view.Name(c.Node), c.To)
	if c.BecameAlive() {
		r.pool.ResetBackoff(transport.NodeID(c.Node))
		r.hintReplayer.Wake(c.Node)
		r.repairSessions.ScheduleNow(c.Node)
		r.watermarkRounds.OnPeerUp()
		r.wakeBlockedWork()
	} else {
		r.archiver.OnPeerDown()
	}
}

// wakeBlockedWork wakes the background jobs that may have been waiting for a peer or a ring change:
// periodic repairs, replica rebuilds and the repair of corrupt records.
func (r *eventRouter) wakeBlockedWork() {
	r.watermarkRounds.ShortenBackoff()
	r.watermarks.WakeRebuild()
	r.scrubber.TriggerRepair()
}
