package handoff

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

// No amount of time settles a node that lacks its place in the ring or its first data.
func TestDataCheckNeedsEvidence(t *testing.T) {
	self, other := ring.NodeID{1}, ring.NodeID{2}
	layout := func(version uint64, id ring.NodeID) *ring.Layout {
		l, err := ring.Plan(ring.PlanInput{
			Members: []ring.Member{{ID: id, Zone: "a", Weight: 1}}, Partitions: 16, Replicas: 1, Version: version,
		})
		if err != nil {
			t.Fatal(err)
		}
		return l
	}
	replacing := func(old, with ring.NodeID) *ring.Epoch {
		joint, err := ring.Genesis(layout(1, old)).Begin(layout(2, with))
		if err != nil {
			t.Fatal(err)
		}
		return joint
	}
	removed := metadata.Departure{Name: "n1", Epoch: 2, Automatic: true, HandedOffOrDead: true}
	type departures = map[ring.NodeID]metadata.Departure
	for name, c := range map[string]struct {
		setUp func(*fakeNode)
		want  string
	}{
		"no cluster":        {func(n *fakeNode) { n.snap.Epoch = nil }, "not in a cluster"},
		"idle spare":        {func(*fakeNode) {}, "<nil>"},
		"needed spare":      {func(n *fakeNode) { n.down = other }, "may have to replace"},
		"uncommitted join":  {func(n *fakeNode) { n.snap.Epoch = replacing(other, self) }, "not committed"},
		"aborted join":      {func(n *fakeNode) { n.snap.AbortedJoins = departures{self: {}} }, "leaving"},
		"decommissioning":   {func(n *fakeNode) { n.snap.Epoch = replacing(self, other) }, "<nil>"},
		"being removed":     {func(n *fakeNode) { n.snap.Epoch, n.snap.Healing = replacing(self, other), true }, "leaving"},
		"removed":           {func(n *fakeNode) { n.snap.Departed = departures{self: removed} }, "leaving"},
		"removed and wiped": {func(n *fakeNode) { n.snap.Departed = departures{{3}: removed} }, "not rejoined"},
		"namesake": {func(n *fakeNode) {
			n.snap.Nodes = map[ring.NodeID]metadata.NodeAttributes{other: {Name: "n1"}}
		}, "member with its name"},
		"first streaming": {func(n *fakeNode) {
			n.snap.Epoch, n.missingRanges = ring.Genesis(layout(2, self)), 1
			n.snap.History = []metadata.EpochChange{
				{Kind: peerpb.EpochChange_KIND_BEGUN, ToLayoutVersion: 2, Added: []ring.NodeID{self}},
				{Kind: peerpb.EpochChange_KIND_BEGUN, ToLayoutVersion: 3},
			}
		}, "left to stream"},
	} {
		n := &fakeNode{snap: metadata.Snapshot{Epoch: ring.Genesis(layout(1, other))}}
		c.setUp(n)
		check := NewDataReadyCheck(n, n)
		check.OnMetadataChange()
		n.now = time.Hour
		if got := fmt.Sprint(check.Check()); !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
