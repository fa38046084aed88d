package planner

import (
	"errors"
	"strings"
	"testing"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

func replicas(bucket string, n uint32) *pb.RingChange {
	return &pb.RingChange{Kind: pb.RingChange_KIND_REPLICAS, Bucket: bucket, N: n}
}

// newTestViewWithBuckets returns newTestView with buckets that use named consistency levels, overlapping
// numeric quorums and non-overlapping numeric quorums.
func newTestViewWithBuckets(t *testing.T) *View {
	t.Helper()
	v := newTestView(t)
	v.Buckets = []Bucket{
		{ID: 11, Name: "levels", N: 3, Group: 3, R: ring.Majority, W: ring.Majority},
		{ID: 12, Name: "numbers", N: 3, Group: 3, R: 2, W: 2},
		{ID: 13, Name: "weak", N: 3, Group: 3, R: 1, W: 1},
		{ID: 14, Name: "near", N: 3, Group: 3, R: ring.LocalQuorum, W: ring.LocalQuorum},
		{ID: 15, Name: "everywhere", N: 3, Group: 3, R: ring.LocalOne, W: 3},
	}
	return v
}

func TestStageReplicas(t *testing.T) {
	for i, test := range []struct {
		asked *pb.RingChange
		want  string // expected error substring
		err   error
	}{
		{replicas("levels", 4), "", nil},
		{replicas("levels", 1), "", nil},
		{replicas("weak", 4), "", nil},
		{replicas("near", 2), "", nil},
		{replicas("numbers", 2), "", nil},
		{replicas("numbers", 4), "quorum", ErrRefused},
		{replicas("numbers", 1), "lower R or W first", ErrRefused},
		{replicas("everywhere", 4), "quorum", ErrRefused}, // a read could hit the replica that a write missed
		{replicas("everywhere", 2), "lower R or W first", ErrRefused},
		{replicas("levels", 3), "already", ErrRefused},
		{replicas("levels", 0), "1 to 7", ErrRefused},
		{replicas("levels", 8), "1 to 7", ErrRefused},
		{replicas("levels", 1<<32-1), "1 to 7", ErrRefused},
		{replicas("none", 3), "does not exist", ErrUnknownBucket},
	} {
		got, err := newTestViewWithBuckets(t).ValidateChange(test.asked, false)
		switch {
		case !errors.Is(err, test.err) || err != nil && !strings.Contains(err.Error(), test.want):
			t.Errorf("%d: %v: %v, want %s", i, test.asked, err, test.want)
		case err == nil && (got.GetBucketId() == 0 || got.GetBucket() != test.asked.GetBucket() || got.GetN() != test.asked.GetN()):
			t.Errorf("%d: %v became %v", i, test.asked, got)
		}
	}
}

// TestPlanRebalanceWithResize checks that a change of a bucket's N uses the current layout when staged alone,
// and the new layout when staged with topology changes.
func TestPlanRebalanceWithResize(t *testing.T) {
	v := newTestViewWithBuckets(t)
	stage := func(asked *pb.RingChange) {
		t.Helper()
		c, err := v.ValidateChange(asked, true)
		if err != nil {
			t.Fatal(err)
		}
		v.Staged = append(v.Staged, c)
	}
	begin := func(members int) *ring.Epoch {
		t.Helper()
		e, err := v.PlanRebalance()
		if err != nil {
			t.Fatal(err)
		}
		c := e.Column(11, 3)
		if e.Next.Version() != 8 || len(e.Next.Members()) != members || e.Replicas(c) != 3 || e.NextReplicas(c) != 4 || e.Column(12, 3) != 3 {
			t.Errorf("layout %d of %d members, N=%d, then %d", e.Next.Version(), len(e.Next.Members()), e.Replicas(c), e.NextReplicas(c))
		}
		return e
	}
	stage(replicas("levels", 4))
	alone := begin(4)
	stage(change(pb.RingChange_KIND_ADD, "n5"))
	begin(5)

	v.Staged = v.Staged[:1]
	stage(change(pb.RingChange_KIND_REMOVE, "n4"))
	if _, err := v.PlanRebalance(); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "3 nodes") {
		t.Errorf("four replicas on three nodes: %v", err)
	}
	v.Staged = v.Staged[:1]
	v.Buckets[0].ID = 21
	if _, err := v.PlanRebalance(); !errors.Is(err, ErrRefused) ||
		!strings.Contains(err.Error(), "unstage bucket/levels") {
		t.Errorf("bucket dropped and recreated: %v", err)
	}

	// A second resize starts from the bucket's current N.
	committed, err := alone.Commit()
	if err != nil {
		t.Fatal(err)
	}
	v.Epoch, v.Staged = committed, nil
	v.Buckets[0] = Bucket{ID: 11, Name: "levels", N: 4, Group: committed.Column(11, 3), R: ring.Majority, W: ring.Majority}
	stage(replicas("levels", 3))
	if e, err := v.PlanRebalance(); err != nil || e.NextReplicas(v.Buckets[0].Group) != 3 ||
		e.Columns() != committed.Columns() {
		t.Errorf("back to three replicas: %v", err)
	}
}

// TestReplicasByDatacenter checks that invalid replica counts are rejected when staged. Counts that
// depend on the nodes are rejected only when planned, because nodes may join in between.
func TestReplicasByDatacenter(t *testing.T) {
	by := func(n uint32, centers map[string]uint32) *pb.RingChange {
		c := replicas("levels", n)
		c.Datacenters = centers
		return c
	}
	zone := func(name, zone string) *pb.RingChange {
		c := change(pb.RingChange_KIND_ZONE, name)
		c.Zone = zone
		return c
	}
	for i, test := range []struct {
		centers map[string]uint32
		n       uint32
		staged  string
		begun   string
	}{
		{map[string]uint32{"eu": 2, "us": 1}, 0, "", ""},
		{map[string]uint32{"eu": 2, "us": 1}, 3, "", ""},
		{map[string]uint32{"eu": 1, "us": 1}, 0, "", ""},
		{map[string]uint32{"eu": 3}, 0, "", `"eu", which has 2 nodes`},
		{map[string]uint32{"eu": 2, "asia": 1}, 0, "", `"asia", which has 0 nodes`},
		{map[string]uint32{"eu": 2, "us": 1}, 4, "must add up to the replication factor 4", ""},
		{map[string]uint32{"eu": 2, "us": 0}, 2, "got 0, must be 1 to 7", ""},
		{map[string]uint32{"eu": 4, "us": 4}, 0, "1 to 7", ""},
		{map[string]uint32{"eu": 1 << 31, "us": 1 << 31}, 0, "1 to 7", ""},
	} {
		v := newTestViewWithBuckets(t)
		for j, name := range []string{"n1", "n2", "n3", "n4"} {
			c, err := v.ValidateChange(zone(name, []string{"eu/a", "eu/b", "us/a", "us/b"}[j]), false)
			if err != nil {
				t.Fatal(err)
			}
			v.Staged = append(v.Staged, c)
		}
		c, err := v.ValidateChange(by(test.n, test.centers), false)
		if (err == nil) != (test.staged == "") || err != nil && !strings.Contains(err.Error(), test.staged) {
			t.Errorf("%d: staged: %v, want %q", i, err, test.staged)
		}
		if err != nil {
			continue
		}
		v.Staged = append(v.Staged, c)
		e, err := v.PlanRebalance()
		if (err == nil) != (test.begun == "") || err != nil && !strings.Contains(err.Error(), test.begun) {
			t.Errorf("%d: PlanRebalance: %v, want %q", i, err, test.begun)
		}
		if err == nil && e.NextReplicas(e.Column(11, 3)) != int(c.GetN()) {
			t.Errorf("%d: N=%d", i, e.NextReplicas(e.Column(11, 3)))
		}
	}
}
