package replica

import (
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/workers"
	"github.com/starling-db/starling/node/admission"
	"github.com/starling-db/starling/node/clockguard"
	"github.com/starling-db/starling/node/peers"
	"github.com/starling-db/starling/node/telemetry"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// Options holds the dependencies of Replicas.
type Options struct {
	Cluster      Cluster
	Store        *storage.Store
	Clock        *causal.Clock
	ClockGuard   *clockguard.Guard
	Gate         *admission.Gate
	Peers        *peers.Peers
	Workers      *workers.Pool
	Metrics      *telemetry.Metrics
	Completeness Completeness
	Waiters      Waiters
}

// Cluster is the node's view of the cluster.
type Cluster interface {
	Self() ring.NodeID
	Epoch() *ring.Epoch
	Snapshot() *metadata.Snapshot
	Name(ring.NodeID) string
}

// Completeness tracks the partitions that this node is still streaming after a ring change.
type Completeness interface {
	// Incomplete reports whether this node owns the partition but may be missing some of its items.
	// Call it before reading the data, because streaming could finish between the read and a later
	// call.
	Incomplete(e *ring.Epoch, partition, group int) bool
}

// Waiters holds the WaitChange calls, which wait for an item in a linearizable bucket to change.
type Waiters interface {
	// OnAccepted is called when a version of the item has become durable on this node. It must not
	// block.
	OnAccepted(causal.ItemKey)
}

// Hints replays the stored hints.
type Hints interface {
	// RingChanged triggers a recheck of the hints, whose target owners may have changed.
	RingChanged()
}
