package planner

import (
	"maps"
	"testing"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/transfer"
	"github.com/starling-db/starling/ring"
)

// TestStalledRebalanceRemedies checks the remedy suggested when a rebalance replaces a down node
// (the first of four), for various N, R and W.
func TestStalledRebalanceRemedies(t *testing.T) {
	old, other := ring.NodeID{1}, ring.NodeID{2}
	oneZone, twoDatacenters, loneNode := []string{"", "", "", ""}, []string{"eu/1", "eu/2", "us/1", "us/2"}, []string{"eu/1", "us/1", "us/2", "us/3"}
	levels := func(n, r, w int) []ring.Quorums { return []ring.Quorums{{N: n, R: r, W: w}} }
	pairs := levels(2, ring.Majority, ring.Majority)
	for _, c := range []struct {
		name      string
		zones     []string
		quorums   []ring.Quorums
		leaving   bool // the node died after its replacement was staged
		skipped   bool
		lost      bool
		otherDown bool
		want      Remedy
	}{
		{name: "N=3", zones: oneZone, quorums: levels(3, 2, 2)},
		{name: "N=2", zones: oneZone, quorums: pairs},
		{name: "N=2, not declared dead", zones: oneZone, quorums: pairs, leaving: true, want: RemedySkipNode},
		{name: "N=2, another node is down", zones: oneZone, quorums: pairs, otherDown: true},
		{name: "N=1", zones: oneZone, quorums: levels(1, 1, 1), want: RemedyAcceptLoss},
		{name: "N=1, skipped", zones: oneZone, quorums: levels(1, 1, 1), skipped: true, want: RemedyAcceptLoss},
		{name: "N=1, loss accepted", zones: oneZone, quorums: levels(1, 1, 1), skipped: true, lost: true},
		{name: "R=all", zones: oneZone, quorums: levels(3, ring.All, 2)},
		{name: "R=1", zones: oneZone, quorums: levels(3, 1, ring.All), want: RemedySkipNode},
		{name: "R=1, skipped", zones: oneZone, quorums: levels(3, 1, ring.All), skipped: true},
		{name: "W=1", zones: oneZone, quorums: levels(3, ring.All, 1), want: RemedyAcceptLoss},
		{name: "W=1 in one of two buckets", zones: oneZone, quorums: append(levels(2, 2, 1), pairs...), want: RemedyAcceptLoss},
		{name: "local_quorum", zones: twoDatacenters, quorums: levels(4, ring.LocalQuorum, ring.LocalQuorum)},
		{name: "local_one", zones: twoDatacenters, quorums: levels(4, ring.All, ring.LocalOne), want: RemedyAcceptLoss},
		{name: "local_quorum of one node", zones: loneNode, quorums: levels(3, ring.LocalQuorum, ring.LocalQuorum), want: RemedyAcceptLoss},
		{name: "each_quorum of one node", zones: loneNode, quorums: levels(3, ring.LocalQuorum, ring.EachQuorum),
			want: RemedySkipNode},
	} {
		t.Run(c.name, func(t *testing.T) {
			e := epochReplacingFirstNode(t, c.zones)
			o := Outage{
				Epoch: e, Quorums: c.quorums,
				Down:         map[ring.NodeID]bool{old: true, other: c.otherDown},
				DeclaredDead: map[ring.NodeID]bool{old: !c.leaving},
				Departed:     map[ring.NodeID]metadata.Departure{old: {HandedOffOrDead: c.skipped, DataLost: c.lost}},
			}
			tracker := transfer.NewCompletionTracker(e, c.quorums)
			if c.skipped {
				tracker.StopWaitingForEpoch(old)
			}
			want := map[ring.NodeID]Remedy{}
			if c.want != NoRemedy {
				want[old] = c.want
			}
			if c.otherDown {
				want[other] = RemedyRestart
			}
			if got := o.Remedies(tracker.CommitBlockers(o.Down)); !maps.Equal(got, want) {
				t.Errorf("remedies %v, want %v", got, want)
			}
		})
	}
}

func epochReplacingFirstNode(t *testing.T, zones []string) *ring.Epoch {
	t.Helper()
	in := ring.PlanInput{Partitions: 32, Replicas: len(zones), Version: 1}
	for i, zone := range zones {
		in.Members = append(in.Members, ring.Member{ID: ring.NodeID{byte(i + 1)}, Zone: zone, Weight: 1})
	}
	base, err := ring.Plan(in)
	if err != nil {
		t.Fatal(err)
	}
	next, err := ring.PlanChanges(base, []ring.Change{{Kind: ring.ReplaceNode, Node: ring.NodeID{1}, With: ring.NodeID{9}, Zone: zones[0]}}, 2)
	if err != nil {
		t.Fatal(err)
	}
	e, err := ring.Genesis(base).Begin(next)
	if err != nil {
		t.Fatal(err)
	}
	return e
}
