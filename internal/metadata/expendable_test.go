package metadata

import (
	"maps"
	"slices"
	"testing"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

func setMarks(t *testing.T, m *Manager, expendable, protected []string) {
	t.Helper()
	if err := m.SetSelfHealing(t.Context(), &pb.SetSelfHealingRequest{ExpendableBuckets: expendable, ProtectedBuckets: protected}); err != nil {
		t.Fatal(err)
	}
}

func TestExpendableMarksMerge(t *testing.T) {
	c := lossCluster(t, 3)
	check := func(want ...string) {
		t.Helper()
		c.converge(t)
		if got := c.node(2).Snapshot().ExpendableBuckets(); !slices.Equal(got, want) {
			t.Fatalf("expendable buckets %q, want %q", got, want)
		}
	}
	setMarks(t, c.node(0), []string{"single"}, nil)
	setMarks(t, c.node(1), []string{"default"}, nil)
	check("default", "single")
	setMarks(t, c.node(0), nil, []string{"default"})
	check("single")
	if _, err := c.node(1).Catalog().Drop(t.Context(), "single"); err != nil {
		t.Fatal(err)
	}
	setMarks(t, c.node(0), nil, []string{"default"}) // the next merge discards the mark
	check()
	snap := c.node(2).Snapshot()
	if len(snap.expendable) != 1 {
		t.Errorf("got the marks %v, want only that of the default bucket", snap.expendable)
	}
}

func TestConfirmingTheDefaultLeavesNoMark(t *testing.T) {
	c := lossCluster(t, 3)
	before := c.node(0).Fingerprint()
	setMarks(t, c.node(0), nil, []string{"single"})
	if c.node(0).Fingerprint() != before {
		t.Error("the metadata has changed")
	}
}

func TestExpendableQuorumsAreWaivedOnlyByRecord(t *testing.T) {
	c := lossCluster(t, 4)
	m, victim := c.node(0), nodeID(3)
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	setMarks(t, m, []string{"single"}, nil)
	decided, base := m.Snapshot(), m.Epoch().Base
	next, err := ring.PlanChanges(base, []ring.Change{{Kind: ring.RemoveNode, Node: victim}}, base.Version()+1)
	check(err)
	joint, err := m.Epoch().Begin(next)
	check(err)
	check(m.AnnounceHealing(t.Context(), 1, []ring.NodeID{victim}, time.Unix(1, 0)))
	check(m.InstallEpoch(t.Context(), joint))
	if got := m.Snapshot().WaivedQuorums(joint); len(got) > 0 {
		t.Errorf("the mark alone waives %v", got)
	}
	for range 2 {
		_, err = m.AcceptExpendableLoss(t.Context(), decided, joint)
		check(err)
	}
	if got := m.Snapshot().Losses(); len(got) != 1 {
		t.Errorf("got the records %v, want one", got)
	}
	b, _ := decided.Bucket("single")
	if got, want := m.Snapshot().WaivedQuorums(joint), (map[ring.Quorums]bool{{N: 1, R: b.R, W: b.W}: true}); !maps.Equal(got, want) {
		t.Errorf("the record waives %v, want %v", got, want)
	}
	c.converge(t)
	_, _, err = m.Catalog().Create(t.Context(), &pb.Bucket{Name: "protected", N: 1})
	check(err)
	if got := m.Snapshot().WaivedQuorums(joint); len(got) > 0 {
		t.Errorf("%v is waived although a protected bucket uses it", got)
	}
}
