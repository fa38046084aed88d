package cluster

import (
	"cmp"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/protocol/wan"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// RoundTrip returns a peer's shortest recent ping time, or 0 if none has been measured.
func (v *View) RoundTrip(id ring.NodeID) time.Duration { return v.detector.RoundTrip(id) }

// IsDistant reports whether a node is so far away that bulk work needs more requests in flight. A
// node in the same datacenter never is, because its slow pings indicate overload. One in another
// datacenter is distant until a ping shows otherwise.
func (v *View) IsDistant(id ring.NodeID) bool {
	epoch := v.Epoch()
	if roundTrip := v.RoundTrip(id); epoch == nil || roundTrip > 0 && !wan.IsDistant(roundTrip) {
		return false
	}
	home, _ := epoch.DatacenterOf(v.self)
	other, _ := epoch.DatacenterOf(id)
	return other != home
}

// UpdateRemoteAllowance recomputes RemoteAllowance from the measured round trips.
func (v *View) UpdateRemoteAllowance() {
	epoch := v.Epoch()
	if epoch == nil {
		return
	}
	home, _ := epoch.DatacenterOf(v.self)
	var farthest time.Duration
	for id := range v.LivePeers() {
		if name, member := epoch.DatacenterOf(id); member && name != home {
			farthest = max(farthest, v.RoundTrip(id))
		}
	}
	v.remoteAllowanceNanos.Store(int64(wan.Allowance(farthest)))
}

// RemoteAllowance returns the extra time for requests that wait for the farthest datacenter, or 0 if no
// datacenter is distant.
func (v *View) RemoteAllowance() time.Duration { return time.Duration(v.remoteAllowanceNanos.Load()) }

// NodeAllowance returns the extra time for a request to a node, or 0 if the node is not distant.
func (v *View) NodeAllowance(id ring.NodeID) time.Duration {
	if !v.IsDistant(id) {
		return 0
	}
	return cmp.Or(wan.Allowance(v.RoundTrip(id)), v.RemoteAllowance())
}

// RequestAllowance returns the extra time for the datacenters that a read or write must wait for. An
// unset consistency level selects the bucket's default. partitionKey is nil for a multi-item request.
func (v *View) RequestAllowance(bucket string, partitionKey []byte, c *pb.Consistency, write bool) time.Duration {
	snap := v.Snapshot()
	b, known := snap.Bucket(bucket)
	if !known || snap.Epoch == nil {
		return 0
	}
	level := b.R
	if write {
		level = b.W
	}
	if requested, ok := metadata.ResolveConsistency(c, b.N); ok {
		level = requested
	}
	epoch := snap.Epoch
	home, _ := epoch.DatacenterOf(v.self)
	owners := epoch.Owners(epoch.PartitionOf(ring.TokenOf(b.ID, partitionKey)), b.ReplicationGroup)
	crosses := wan.Crosses(level, owners, func(id ring.NodeID) bool {
		name, _ := epoch.DatacenterOf(id)
		return name == home && v.Alive(id)
	})
	if !crosses {
		return 0
	}
	return wan.QuorumAllowance(level, b.Policy == causal.Linear, owners, func(id ring.NodeID) time.Duration {
		if partitionKey == nil || !v.Alive(id) { // the owners of other partitions, or a fallback, can be anywhere
			return v.RemoteAllowance()
		}
		return v.NodeAllowance(id)
	})
}
