package planner

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/starling-db/starling/internal/encoding/shellquote"
	"github.com/starling-db/starling/internal/metadata"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// maxReplicaWarnings caps the buckets that ReplicaWarnings names.
const maxReplicaWarnings = 20

// raiseReplicas returns a resize for each bucket whose N was lowered for lack of members, as far as the
// ring has replication groups for them. planned is the epoch with the staged changes, or the current one.
func (v *View) raiseReplicas(planned *ring.Epoch) (raises []ring.Resize) {
	// A change that adds no member may be an urgent removal, which must not wait for more data to move.
	if v.KeepReplicas || len(v.StagedChanges) > 0 && !addsMembers(planned) {
		return nil
	}
	spareGroups := planned.SpareGroups()
	for _, b := range v.bucketsLackingReplicas(planned) {
		n := b.desiredN(planned)
		if b.WantedN == 0 || b.checkQuorums(n) != nil {
			continue
		}
		if b.needsGroup() {
			if spareGroups--; spareGroups < 0 {
				continue
			}
		}
		raises = append(raises, ring.Resize{Bucket: b.ID, Made: v.originalGroup(b), To: n})
	}
	return raises
}

// bucketsLackingReplicas returns the buckets that have fewer replicas after planned than they should,
// unless the operator has staged or chosen their replicas. The most exposed buckets come first.
func (v *View) bucketsLackingReplicas(planned *ring.Epoch) (out []Bucket) {
	for _, b := range v.Buckets {
		group := planned.Column(b.ID, b.Group)
		if planned.NextReplicas(group) >= b.desiredN(planned) {
			continue
		}
		isStaged := slices.ContainsFunc(v.StagedChanges, func(c *pb.RingChange) bool { return c.GetBucketId() == b.ID })
		if resized, _ := planned.Resized(group); !isStaged && resized.NextCenters == nil {
			out = append(out, b)
		}
	}
	rank := func(b Bucket) int {
		if b.Internal || b.Name == metadata.DefaultBucket { // no new bucket can take its place
			return 0
		}
		return b.N
	}
	slices.SortFunc(out, func(a, b Bucket) int { return cmp.Or(rank(a)-rank(b), cmp.Compare(a.Name, b.Name)) })
	return out
}

// desiredN returns the replication factor that b should have after planned. Without a record, it assumes
// that nobody chose a low N.
func (b Bucket) desiredN(planned *ring.Epoch) int {
	return min(cmp.Or(b.WantedN, metadata.DefaultReplicas), len(cmp.Or(planned.Next, planned.Base).Members()))
}

// needsGroup reports whether a change of b's N takes one of the ring's limited replication groups.
func (b Bucket) needsGroup() bool { return b.Group <= ring.MaxReplicas }

func addsMembers(e *ring.Epoch) bool {
	return e.Joint() && len(e.Next.Members()) > len(e.Base.Members())
}

// ReplicaWarnings names the buckets that a planned growth leaves with too few replicas, and the remedies.
func (v *View) ReplicaWarnings(joint *ring.Epoch) (warnings []string) {
	if !addsMembers(joint) {
		return nil
	}
	buckets := v.bucketsLackingReplicas(joint)
	for _, b := range buckets[:min(len(buckets), maxReplicaWarnings)] {
		n, name := b.desiredN(joint), shellquote.Word(b.Name)
		remedy := fmt.Sprintf("run starling cluster replicas %s %d", name, n)
		switch {
		case b.needsGroup() && joint.SpareGroups() <= 0:
			remedy = "copy it to a new bucket, because the ring has reached its limit of buckets with a changed N"
		case b.checkQuorums(n) != nil:
			remedy = fmt.Sprintf("run starling bucket alter %s -r quorum -w quorum", name)
			if b.WantedN == 0 || !b.needsGroup() { // otherwise, the cluster then raises N by itself
				remedy += fmt.Sprintf(" and starling cluster replicas %s %d", name, n)
			}
		}
		warnings = append(warnings, fmt.Sprintf("bucket %q keeps N=%d; to give it %d replicas, %s", b.Name, b.N, n, remedy))
	}
	if more := len(buckets) - maxReplicaWarnings; more > 0 {
		warnings = append(warnings, fmt.Sprintf("%d more buckets keep a low N; starling bucket list shows it", more))
	}
	return warnings
}
