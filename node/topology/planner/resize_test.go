package planner

import (
	"errors"
	"strings"
	"testing"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

func replicasChange(bucket string, n uint32) *pb.RingChange {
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

func TestValidateReplicasChange(t *testing.T) {
	for i, test := range []struct {
		requested *pb.RingChange
		want      string // expected error substring
		err       error
	}{
		{replicasChange("levels", 4), "", nil},
		{replicasChange("levels", 1), "", nil},
		{replicasChange("weak", 4), "", nil},
		{replicasChange("near", 2), "", nil},
		{replicasChange("numbers", 2), "", nil},
		{replicasChange("numbers", 4), "quorum", ErrRefused},
		{replicasChange("numbers", 1), "lower R or W first", ErrRefused},
		{replicasChange("everywhere", 4), "quorum", ErrRefused}, // a read could hit the replica that a write missed
		{replicasChange("everywhere", 2), "lower R or W first", ErrRefused},
		{replicasChange("levels", 3), "already", ErrRefused},
		{replicasChange("levels", 0), "1 to 7", ErrRefused},
		{replicasChange("levels", 8), "1 to 7", ErrRefused},
		{replicasChange("levels", 1<<32-1), "1 to 7", ErrRefused},
		{replicasChange("none", 3), "does not exist", ErrUnknownBucket},
	} {
		got, err := newTestViewWithBuckets(t).ValidateChange(test.requested, false)
		switch {
		case !errors.Is(err, test.err) || err != nil && !strings.Contains(err.Error(), test.want):
			t.Errorf("%d: %v: %v, want %s", i, test.requested, err, test.want)
		case err == nil && (got.GetBucketId() == 0 || got.GetBucket() != test.requested.GetBucket() ||
			got.GetN() != test.requested.GetN()):
			t.Errorf("%d: %v became %v", i, test.requested, got)
		}
	}
}

// TestPlanRebalanceWithResize checks that a change of a bucket's N uses the current layout when staged alone,
// and the new layout when staged with topology changes.
func TestPlanRebalanceWithResize(t *testing.T) {
	v := newTestViewWithBuckets(t)
	stage := func(requested *pb.RingChange) {
		t.Helper()
		c, err := v.ValidateChange(requested, true)
		if err != nil {
			t.Fatal(err)
		}
		v.StagedChanges = append(v.StagedChanges, c)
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
	stage(replicasChange("levels", 4))
	alone := begin(4)
	stage(ringChange(pb.RingChange_KIND_ADD, "n5"))
	begin(5)

	v.StagedChanges = v.StagedChanges[:1]
	stage(ringChange(pb.RingChange_KIND_REMOVE, "n4"))
	if _, err := v.PlanRebalance(); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "3 nodes") {
		t.Errorf("four replicas on three nodes: %v", err)
	}
	v.StagedChanges = v.StagedChanges[:1]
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
	v.Epoch, v.StagedChanges = committed, nil
	v.Buckets[0] = Bucket{ID: 11, Name: "levels", N: 4, Group: committed.Column(11, 3), R: ring.Majority, W: ring.Majority}
	stage(replicasChange("levels", 3))
	if e, err := v.PlanRebalance(); err != nil || e.NextReplicas(v.Buckets[0].Group) != 3 ||
		e.Columns() != committed.Columns() {
		t.Errorf("back to three replicas: %v", err)
	}
}

// TestReplicasByDatacenter checks that invalid replica counts are rejected when staged. Counts that
// depend on the nodes are rejected only when planned, because nodes may join in between.
func TestReplicasByDatacenter(t *testing.T) {
	dcChange := func(n uint32, dcReplicas map[string]uint32) *pb.RingChange {
		c := replicasChange("levels", n)
		c.Datacenters = dcReplicas
		return c
	}
	zone := func(name, zone string) *pb.RingChange {
		c := ringChange(pb.RingChange_KIND_ZONE, name)
		c.Zone = zone
		return c
	}
	for i, test := range []struct {
		dcReplicas   map[string]uint32
		n            uint32
		wantStageErr string
		wantPlanErr  string
	}{
		{map[string]uint32{"eu": 2, "us": 1}, 0, "", ""},
		{map[string]uint32{"eu": 2, "us": 1}, 3, "", ""},
		{map[string]uint32{"eu": 1, "us": 1}, 0, "", ""},
		{map[string]uint32{"eu": 3}, 0, "", `"eu", which has 2 nodes`},
		{map[string]uint32{"eu": 2, "asia": 1}, 0, "", `"asia", which has 0 nodes`},
		{map[string]uint32{"eu": 2, "us": 1}, 4, "must add up to the replication factor 4", ""},
		{map[string]uint32{"eu": 2, "us": 0}, 2, "got 0, must be 1 to 7", ""},
		{map[string]uint32{"eu": 4, "us": 4}, 0, "", "only 4 nodes"},
		{map[string]uint32{"eu": 8, "us": 1}, 0, "got 8, must be 1 to 7", ""},
		{map[string]uint32{"eu": 7, "us": 7, "ap": 2}, 0, "up to 15", ""},
		{map[string]uint32{"eu": 1 << 31, "us": 1 << 31}, 0, "1 to 7", ""},
	} {
		v := newTestViewWithBuckets(t)
		for j, name := range []string{"n1", "n2", "n3", "n4"} {
			c, err := v.ValidateChange(zone(name, []string{"eu/a", "eu/b", "us/a", "us/b"}[j]), false)
			if err != nil {
				t.Fatal(err)
			}
			v.StagedChanges = append(v.StagedChanges, c)
		}
		c, err := v.ValidateChange(dcChange(test.n, test.dcReplicas), false)
		if (err == nil) != (test.wantStageErr == "") ||
			err != nil && !strings.Contains(err.Error(), test.wantStageErr) {
			t.Errorf("%d: staged: %v, want %q", i, err, test.wantStageErr)
		}
		if err != nil {
			continue
		}
		v.StagedChanges = append(v.StagedChanges, c)
		e, err := v.PlanRebalance()
		if (err == nil) != (test.wantPlanErr == "") || err != nil && !strings.Contains(err.Error(), test.wantPlanErr) {
			t.Errorf("%d: PlanRebalance: %v, want %q", i, err, test.wantPlanErr)
		}
		if err == nil && e.NextReplicas(e.Column(11, 3)) != int(c.GetN()) {
			t.Errorf("%d: N=%d", i, e.NextReplicas(e.Column(11, 3)))
		}
	}
}
