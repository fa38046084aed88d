package planner

import (
	"maps"
	"slices"

	"github.com/starling-db/starling/internal/encoding/shellquote"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// findBucket returns the bucket that a change refers to. If the change has a bucket ID, a recreated
// bucket with the same name does not match.
func (v *View) findBucket(c *pb.RingChange) (Bucket, error) {
	for _, b := range v.Buckets {
		if b.Name == c.GetBucket() && (c.GetBucketId() == 0 || c.GetBucketId() == b.ID) {
			return b, nil
		}
	}
	return v.findSharedGroup(c)
}

// validateReplicasChange validates a replication factor change and fills in its derived fields.
func (v *View) validateReplicasChange(req *pb.RingChange) (*pb.RingChange, error) {
	b, err := v.findBucket(&pb.RingChange{Bucket: req.GetBucket()})
	if err != nil {
		return nil, err
	}
	n, perDatacenter := int(min(req.GetN(), ring.MaxPlacedReplicas+1)), datacenterReplicas(req)
	if n == 0 {
		n = min(perDatacenter.Replicas(), ring.MaxPlacedReplicas+1)
	}
	resized, _ := v.Epoch.Resized(b.Group)
	switch {
	case n < 1 || n > ring.MaxPlacedReplicas:
		return nil, refusef("invalid replication factor for bucket %s: got %d, must be 1 to %d, or up to %d with replicas per datacenter",
			b.Name, max(int(req.GetN()), perDatacenter.Replicas()), ring.MaxReplicas, ring.MaxPlacedReplicas)
	case perDatacenter.Fault(n) != "":
		return nil, refusef("bucket %s: %s", b.Name, perDatacenter.Fault(n))
	case n == b.N && maps.Equal(perDatacenter, resized.Centers):
		return nil, refusef("bucket %s already has N=%d", b.Name, n)
	}
	return &pb.RingChange{Kind: req.GetKind(), Bucket: b.Name, BucketId: b.ID, N: uint32(n),
		Datacenters: perDatacenter}, v.checkAffectedQuorums(b, n)
}

// datacenterReplicas returns the requested replica count for each datacenter, or nil if the change
// specifies none.
func datacenterReplicas(c *pb.RingChange) ring.Centers {
	if len(c.GetDatacenters()) == 0 {
		return nil
	}
	return c.GetDatacenters()
}

// checkQuorums returns an error if replication factor n is below R or W, or would break the
// bucket's quorum overlap (R + W > N). Levels such as quorum scale with N, but fixed counts do not.
func (b Bucket) checkQuorums(n int) error {
	overlaps := func(n int) bool { return ring.RequiredResponses(b.R, n)+ring.RequiredResponses(b.W, n) > n }
	// The size of a per-datacenter quorum depends on replica placement, so its overlap cannot be
	// checked here. A local_one read always counts as one replica.
	countable := !ring.IsPerDatacenter(b.R) && !ring.IsPerDatacenter(b.W) || b.R == ring.LocalOne &&
		!ring.IsPerDatacenter(b.W)
	switch {
	case max(b.R, b.W) > n:
		return refusef("bucket %s requires %d replicas for reads or writes, which exceeds the new N=%d; lower R or W first (starling bucket alter)",
			b.Name, max(b.R, b.W), n)
	case countable && overlaps(b.N) && !overlaps(n):
		return refusef("bucket %s has R=%d and W=%d, so with N=%d a read could miss an acknowledged write; set both R and W to quorum first (starling bucket alter)",
			b.Name, ring.RequiredResponses(b.R, n), ring.RequiredResponses(b.W, n), n)
	}
	return nil
}

// toResize converts a staged change of a bucket's replication factor to a ring.Resize. It checks
// that the new layout (next) has enough nodes, and that the bucket's R and W remain valid.
func (v *View) toResize(c *pb.RingChange, next *ring.Layout) (ring.Resize, error) {
	b, err := v.findBucket(c)
	if err != nil {
		return ring.Resize{}, refusef("bucket %s was dropped after its replication factor change was staged; "+
			"unstage the change (starling cluster unstage %s)",
			c.GetBucket(), shellquote.Word("bucket/"+c.GetBucket()))
	}
	if n := int(c.GetN()); n > len(next.Members()) {
		return ring.Resize{}, refusef("bucket %s cannot have %d replicas because the cluster would have only %d nodes",
			b.Name, n, len(next.Members()))
	}
	out := ring.Resize{Bucket: b.ID, Made: v.originalGroup(b), To: int(c.GetN()), Centers: datacenterReplicas(c)}
	for _, name := range slices.Sorted(maps.Keys(out.Centers)) {
		if n, nodes := int(out.Centers[name]), next.NodesIn(name); n > nodes {
			return ring.Resize{}, refusef("bucket %s cannot have %d replicas in datacenter %q, which has %d nodes; the cluster's datacenters are %q (the part of each zone name before the /)",
				b.Name, n, name, nodes, next.Datacenters())
		}
	}
	return out, v.checkAffectedQuorums(b, out.To)
}

// originalGroup returns the replication group in which b was created.
func (v *View) originalGroup(b Bucket) int {
	if resized, ok := v.Epoch.Resized(b.Group); ok && resized.Bucket == b.ID {
		return resized.Made
	}
	return b.Group
}
