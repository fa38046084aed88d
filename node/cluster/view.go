// Package cluster provides a node's view of the other nodes: their names, zones and addresses, and
// whether they can serve requests. The view combines the cluster metadata, gossip, the failure
// detector and the readiness that peers report.
//
// View answers from local state only. ServingStatus tracks the readiness of the local node, and
// BucketResolver looks up buckets, consulting other members if necessary.
package cluster

import (
	"cmp"
	"sync"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/internal/membership"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/ring"
)

// Options holds the dependencies of a View.
type Options struct {
	Self     ring.NodeID
	Metadata *metadata.Manager
	Gossip   *membership.Table
	Detector *membership.Detector
	Hedge    config.Hedge // when a slow read is also sent to another replica
	// MonotonicNow returns the time since a fixed origin, read from a monotonic clock.
	MonotonicNow func() time.Duration
}

// View answers questions about nodes from local state. Its methods are safe for concurrent use and
// do not block.
type View struct {
	self         ring.NodeID
	meta         *metadata.Manager
	gossip       *membership.Table
	detector     *membership.Detector
	hedge        config.Hedge
	monotonicNow func() time.Duration

	remoteAllowanceNanos atomic.Int64 // see RemoteAllowance

	peerReadiness   peerReadiness
	failures        failureRecords
	storageFailures storageFailures
	fullDisks       fullDisks
	// connectedJoiners is the set of joining nodes that have answered a ping from ProbeJoinersLoop,
	// so that a connection for requests has been opened to them.
	connectedJoiners sync.Map      // ring.NodeID -> nil
	probeJoinersCh   chan struct{} // wakes ProbeJoinersLoop; capacity 1
}

// NewView returns a view that reads from the sources in o.
func NewView(o Options) *View {
	return &View{
		self: o.Self, meta: o.Metadata, gossip: o.Gossip, detector: o.Detector, hedge: o.Hedge,
		monotonicNow:  o.MonotonicNow,
		peerReadiness: peerReadiness{verifyCh: make(chan struct{}, 1)}, probeJoinersCh: make(chan struct{}, 1),
		failures:        failureRecords{byPeer: make(map[ring.NodeID]*failureRecord)},
		storageFailures: storageFailures{failedAt: make(map[ring.NodeID]time.Duration)},
	}
}

// Self returns the ID of the local node.
func (v *View) Self() ring.NodeID { return v.self }

// MonotonicNow returns the current reading of the monotonic clock that timestamps readiness
// reports.
func (v *View) MonotonicNow() time.Duration { return v.monotonicNow() }

// Snapshot returns the current cluster metadata.
func (v *View) Snapshot() *metadata.Snapshot { return v.meta.Snapshot() }

// Epoch returns the current ring epoch, or nil if the node has not joined a cluster. It is never
// nil for a request that has passed admission control.
func (v *View) Epoch() *ring.Epoch { return v.meta.Epoch() }

// Node returns the gossip state of a peer and whether the peer is known.
func (v *View) Node(id ring.NodeID) (membership.Node, bool) { return v.gossip.Node(id) }

// Nodes returns the peers known to gossip, sorted by ID. It excludes the local node.
func (v *View) Nodes() []membership.Node { return v.gossip.Nodes() }

// ClusterID returns the ID of the node's cluster, if it has joined one.
func (v *View) ClusterID() (id [16]byte, known bool) {
	snap := v.meta.Snapshot()
	return snap.ClusterID, snap.Bootstrapped()
}

// Attributes returns a node's attributes. It prefers gossip for a live peer, and the cluster
// metadata otherwise.
func (v *View) Attributes(id ring.NodeID) metadata.NodeAttributes {
	if id != v.self {
		if seen, ok := v.gossip.Node(id); ok && seen.State == membership.Alive {
			return metadata.NodeAttributesFromProto(seen.Meta.GetAttributes())
		}
	}
	a := v.meta.Snapshot().Nodes[id]
	if a.ID.IsZero() {
		a.ID = id
		if seen, ok := v.gossip.Node(id); ok {
			a = metadata.NodeAttributesFromProto(seen.Meta.GetAttributes())
		}
	}
	return a
}

// Name returns the name of a current or former member, or its ID if the name is unknown.
func (v *View) Name(id ring.NodeID) string {
	if name := v.Attributes(id).Name; name != "" {
		return name
	}
	return cmp.Or(v.meta.Snapshot().Departed[id].Name, id.String())
}

// Zone returns the zone of a node.
func (v *View) Zone(id ring.NodeID) string { return v.Attributes(id).Zone }

// PeerAddr returns the address of a node's peer port, if it is known.
func (v *View) PeerAddr(id ring.NodeID) (string, bool) {
	addr := v.Attributes(id).PeerAddr
	return addr, addr != ""
}

// KeyToken returns the ring token of a partition key, or 0 if the bucket is unknown.
func (v *View) KeyToken(bucket string, partitionKey []byte) uint64 {
	b, known := v.meta.Snapshot().Bucket(bucket)
	if !known {
		return 0
	}
	return uint64(ring.TokenOf(b.ID, partitionKey))
}
