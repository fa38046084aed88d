package cluster

import (
	"time"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/wan"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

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

// RemoteAllowance returns the extra time for requests that wait for another datacenter, or 0 if no
// datacenter is distant.
func (v *View) RemoteAllowance() time.Duration { return time.Duration(v.remoteAllowanceNanos.Load()) }

// NeedsRemote reports whether a read or write must wait for another datacenter. An unset
// consistency level selects the bucket's default.
func (v *View) NeedsRemote(bucket string, partitionKey []byte, c *pb.Consistency, write bool) bool {
	snap := v.Snapshot()
	b, known := snap.Bucket(bucket)
	if !known || snap.Epoch == nil {
		return false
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
	return wan.Crosses(level, owners, func(id ring.NodeID) bool {
		name, _ := epoch.DatacenterOf(id)
		return name == home && v.Alive(id)
	})
}
