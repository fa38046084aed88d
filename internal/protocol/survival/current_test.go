package survival

import (
	"testing"

	"github.com/starling-db/starling/ring"
)

// TestCurrentHealth compares Remaining and PartitionHealth with a direct count, for every set of nodes.
func TestCurrentHealth(t *testing.T) {
	in := ring.PlanInput{Partitions: 32, Version: 1, Replicas: 5}
	for i := range 5 {
		in.Members = append(in.Members, ring.Member{ID: ring.NodeID{byte(i + 1)}, Weight: 1})
	}
	layout, err := ring.Plan(in)
	if err != nil {
		t.Fatal(err)
	}
	e := ring.Genesis(layout)
	majority, readAll := ring.Quorums{N: 3, R: 1, W: ring.Majority}, ring.Quorums{N: 2, R: ring.All, W: 1}
	for set := range 1 << 5 {
		nodes := map[ring.NodeID]bool{}
		for i, m := range in.Members {
			if set>>i&1 == 1 {
				nodes[m.ID] = true
			}
		}
		count := func(p, n int) (missing int) {
			for _, id := range layout.Owners(p, n) {
				if nodes[id] {
					missing++
				}
			}
			return missing
		}
		under, unavailable, worst := 0, 0, 0
		for p := range in.Partitions {
			under += min(count(p, 3), 1)
			worst = max(worst, count(p, 3))
			if count(p, 3) > 1 || count(p, 2) > 0 {
				unavailable++
			}
		}
		settings := []ring.Quorums{majority, readAll}
		h := PartitionHealth(e, settings, nodes, nil)
		if h.UnderReplicated != under || h.Unavailable != unavailable || h.Failing[majority] != (worst > 1) {
			t.Errorf("%05b down: got %+v, want %d and %d", set, h, under, unavailable)
		}
		if h := PartitionHealth(e, settings, nil, nodes); h.UnderReplicated != under || h.Unavailable != 0 {
			t.Errorf("%05b incomplete: got %+v, want %d and 0", set, h, under)
		}
		if got, _ := Remaining(e, 3, nodes); got.Nodes != 1-worst {
			t.Errorf("%05b missing: survives %d failures, want %d", set, got.Nodes, 1-worst)
		}
	}
}
