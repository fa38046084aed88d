package node

import (
	"time"

	"github.com/starling-db/starling/antientropy/rollback"
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/transport"
	"github.com/starling-db/starling/node/clockguard"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// transportOptions returns the options that both ends of the peer transport share.
func (n *Node) transportOptions() transport.Options {
	limits := transport.DefaultLimits
	limits.ServerBytes, limits.QueueBytes = int(n.memory.PeerRequests), int(n.memory.PeerQueue)
	limits.QueuedReplyBytes = int(n.memory.PeerReplies)
	return transport.Options{
		Self: localIdentity{cluster: n.cfg.Cluster, name: n.cfg.Name, id: n.id,
			metadataManager: n.metadataManager},
		Clock:        peerClock{clock: n.clock, guard: n.clockGuard, skew: n.clockSkew},
		LogPositions: logPositions{store: n.store, rollback: n.rollbackDetector},
		Removals:     fence{n},
		Releases:     releaseGuard{n},
		ProcessID:    n.store.ProcessID(),
		Processes:    n.processes,
		Compression:  n.peerCompression,
		Now:          n.opts.Now, Dial: n.opts.Dial, TLS: n.tls.peers, TLSPolicy: n.exposurePolicy,
		Rand: n.opts.Rand, Logger: n.log, Limits: limits,
	}
}

// datacenter returns this node's datacenter in the ring or, if it is not a member, in its configuration.
func (n *Node) datacenter() string {
	if epoch := n.metadataManager.Snapshot().Epoch; epoch != nil {
		if name, member := epoch.DatacenterOf(n.id); member {
			return name
		}
	}
	return ring.Datacenter(n.cfg.Zone)
}

// localIdentity implements transport.LocalNode.
type localIdentity struct {
	cluster, name   string
	id              ring.NodeID
	metadataManager *metadata.Manager
}

// Identity returns the identity that this node presents on peer connections.
func (l localIdentity) Identity() transport.Identity {
	snap := l.metadataManager.Snapshot()
	id := transport.Identity{
		Cluster: l.cluster, Incarnation: snap.Incarnation, NodeID: transport.NodeID(l.id), Name: l.name,
	}
	if snap.Bootstrapped() {
		id.ClusterID = snap.ClusterID[:]
	}
	return id
}

// peerClock implements transport.Clock. It advances the hybrid logical clock to the timestamps
// received from peers, and rejects and counts those that are too far ahead.
type peerClock struct {
	clock *causal.Clock
	guard *clockguard.Guard
	skew  *clockguard.SkewTracker
}

func (c peerClock) HLC() uint64 { return uint64(c.clock.Latest()) }

func (c peerClock) ObserveHLC(h uint64) error { return c.guard.Observe(h) }

func (c peerClock) OnClockOffset(id transport.NodeID, ahead time.Duration) {
	c.skew.RecordOffset(id, ahead)
}

// logPositions implements transport.LogPositions. A log position marks how far a store's durable
// writes have progressed, so a node that restarts at an earlier position has had its disk rolled
// back. logPositions reports the local position and passes those of peers to the rollback detector.
type logPositions struct {
	store    *storage.Store
	rollback *rollback.Detector
}

func (l logPositions) LocalPosition() uint64 { return l.store.LogPosition().Acknowledged() }

func (l logPositions) OnPeerPosition(id transport.NodeID, process, position uint64) {
	l.rollback.RecordLogPosition(id, process, position)
}

// RecordedPeerLog returns the log position that this node has recorded for a peer.
func (l logPositions) RecordedPeerLog(id transport.NodeID) *peerpb.RememberedLog {
	return l.rollback.PeerLogPosition(id)
}

// OnHello is called during the handshake of a peer connection. r is the log position that the peer
// has recorded for this node, which can reveal that this node's disk was rolled back.
func (l logPositions) OnHello(id transport.NodeID, process uint64, r *peerpb.RememberedLog) {
	l.rollback.CheckLogRollback(id, process, r)
}
