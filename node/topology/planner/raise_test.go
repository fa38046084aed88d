package planner

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/internal/metadata"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// newGrowingView returns a view of one member, with the staged joins of two more.
func newGrowingView(t *testing.T, partitions int, buckets ...Bucket) *View {
	t.Helper()
	l, err := ring.Plan(ring.PlanInput{Members: []ring.Member{{ID: nodeID(1), Weight: 1}}, Partitions: partitions, Replicas: 1})
	if err != nil {
		t.Fatal(err)
	}
	v := &View{Epoch: ring.Genesis(l), Buckets: buckets}
	for i := 1; i <= 3; i++ {
		id := nodeID(i)
		v.Nodes = append(v.Nodes, Node{ID: id, Name: fmt.Sprint("n", i), Alive: true, Ready: true})
		if i > 1 {
			v.StagedChanges = append(v.StagedChanges, &pb.RingChange{Kind: pb.RingChange_KIND_ADD, NodeId: id[:], Weight: 1})
		}
	}
	return v
}

func singleReplica(id uint64, name string, wanted int) Bucket {
	return Bucket{ID: 1000 + id, Name: name, N: 1, Group: 1, WantedN: wanted, R: ring.Majority, W: ring.Majority}
}

// plannedReplicas returns the N of each bucket after the planned rebalance, and the plan's warnings.
func plannedReplicas(t *testing.T, v *View) (ns []int, warnings []string) {
	t.Helper()
	joint, err := v.PlanRebalance()
	if err != nil {
		t.Fatal(err)
	}
	for _, b := range v.Buckets {
		ns = append(ns, joint.NextReplicas(joint.Column(b.ID, b.Group)))
	}
	return ns, v.ReplicaWarnings(joint)
}

func TestJoinRaisesLoweredReplicas(t *testing.T) {
	counted := singleReplica(6, "counted", 3)
	counted.R, counted.W = 1, 1
	v := newGrowingView(t, 16, singleReplica(1, "lowered", 3), singleReplica(2, "wide", 5), singleReplica(3, "chosen", 1),
		singleReplica(4, "an old one", 0), singleReplica(5, "staged", 3), counted)
	v.StagedChanges = append(v.StagedChanges, &pb.RingChange{Kind: pb.RingChange_KIND_REPLICAS, Bucket: "staged", BucketId: 1005, N: 2})
	ns, warnings := plannedReplicas(t, v)
	if want := []int{3, 3, 1, 1, 2, 1}; !slices.Equal(ns, want) {
		t.Errorf("got N=%d, want %d", ns, want)
	}
	if want := []string{
		`bucket "an old one" keeps N=1; to give it 3 replicas, run starling cluster replicas 'an old one' 3`,
		`bucket "counted" keeps N=1; to give it 3 replicas, run starling bucket alter counted -r quorum -w quorum`,
	}; !slices.Equal(warnings, want) {
		t.Errorf("got the warnings %q, want %q", warnings, want)
	}

	v.KeepReplicas = true
	if ns, _ := plannedReplicas(t, v); !slices.Equal(ns, []int{1, 1, 1, 1, 2, 1}) {
		t.Errorf("with KeepReplicas, got N=%d", ns)
	}
}

// Once a join has passed over a bucket that has its own group, its N counts as chosen, and no alter raises it.
func TestRemedyForRaisedBucketChangesN(t *testing.T) {
	b := singleReplica(1, "counted", 3)
	v := newGrowingView(t, 16, b)
	joins := v.StagedChanges
	v.StagedChanges = joins[:1]
	joint, err := v.PlanRebalance()
	if err == nil {
		v.Epoch, err = joint.Commit()
	}
	if err != nil {
		t.Fatal(err)
	}
	b.N, b.Group, b.R, b.W = 2, v.Epoch.Column(b.ID, b.Group), 1, 2
	v.Buckets, v.StagedChanges = []Bucket{b}, joins[1:]
	if _, warnings := plannedReplicas(t, v); len(warnings) != 1 ||
		!strings.HasSuffix(warnings[0], "-w quorum and starling cluster replicas counted 3") {
		t.Errorf("got the warnings %q", warnings)
	}
}

func TestJoinRaisesReplicasWithinLimit(t *testing.T) {
	const partitions, limit = 1024, 64
	v := newGrowingView(t, partitions)
	for i := range uint64(limit + maxReplicaWarnings + 5) {
		v.Buckets = append(v.Buckets, singleReplica(i, fmt.Sprintf("b%03d", i), 3))
	}
	last := len(v.Buckets) - 1
	v.Buckets[last].Internal, v.Buckets[last-1].Name = true, metadata.DefaultBucket
	ns, warnings := plannedReplicas(t, v)
	for i, n := range ns {
		if raised := i < limit-2 || i >= last-1; (n == 3) != raised {
			t.Errorf("bucket %d gets N=%d", i, n)
		}
	}
	if len(warnings) != maxReplicaWarnings+1 || !strings.Contains(warnings[0], "limit") ||
		!strings.HasPrefix(warnings[maxReplicaWarnings], "5 more") {
		t.Errorf("got the warnings %q", warnings)
	}
}

func TestRemovalRaisesNoReplicas(t *testing.T) {
	v := newTestView(t)
	v.Buckets = []Bucket{singleReplica(1, "late", 3)}
	if ns, _ := plannedReplicas(t, v); ns[0] != 3 {
		t.Errorf("without staged changes, got N=%d, want 3", ns[0])
	}
	dead := nodeID(4)
	v.StagedChanges = []*pb.RingChange{{Kind: pb.RingChange_KIND_REMOVE, NodeId: dead[:], Gone: true}}
	if ns, _ := plannedReplicas(t, v); ns[0] != 1 {
		t.Errorf("in a removal, got N=%d, want 1", ns[0])
	}
}
