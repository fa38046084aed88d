package ring

import (
	"math/rand/v2"
	"slices"
	"testing"
)

// randomDCReplicas generates random per-datacenter replica counts, possibly for datacenters without nodes.
func randomDCReplicas(r *rand.Rand) Centers {
	centers := make(Centers)
	for left := 1 + r.IntN(MaxReplicas); left > 0; {
		n := 1 + r.IntN(left)
		centers[[]string{"d0", "d1", "d2", "d3", ""}[r.IntN(5)]] += uint32(n)
		left -= n
	}
	return centers
}

// oraclePlacement is a reference implementation of per-datacenter placement. It takes the first
// times*centers[dc] nodes of each datacenter from the preference list; times is 1 for owners and 2
// for eligible coordinators. If no requested datacenter has a node, it ignores datacenters.
func oraclePlacement(l *Layout, p int, centers Centers, times int) (list []NodeID) {
	zones, held := zonesOf(l), make(Centers)
	for _, id := range l.Preference(p) {
		if name := Datacenter(zones[id]); held[name] < uint32(times)*centers[name] {
			held[name]++
			list = append(list, id)
		}
	}
	if list == nil && times == 1 {
		return l.Owners(p, centers.Replicas())
	}
	if list == nil {
		return l.Guardians(p, centers.Replicas())
	}
	return list
}

func sameSet(a, b []NodeID) bool {
	return slices.Equal(slices.SortedFunc(slices.Values(a), NodeID.Compare), slices.SortedFunc(slices.Values(b), NodeID.Compare))
}

func TestPlacementAgainstOracle(t *testing.T) {
	r := rand.New(rand.NewPCG(91, 1))
	outsideOwnerList := 0
	for range 300 {
		in := PlanInput{Members: randomMultiDCMembers(r), Partitions: 1 << r.IntN(7)}
		in.Replicas = 1 + r.IntN(min(MaxReplicas, len(in.Members)))
		l := mustPlan(t, in)
		split, err := Split(l, 4*l.Partitions(), 1)
		if err != nil {
			t.Fatal(err)
		}
		centers := randomDCReplicas(r)
		s, splitPlacement := newPlacement(l, centers.Replicas(), centers),
			newPlacement(split, centers.Replicas(), centers)
		for range 8 {
			p := r.IntN(l.Partitions())
			owners, coordinators, all := s.owners(p), s.coordinators(p), s.preferenceList(p)
			if want := oraclePlacement(l, p, centers, 1); !sameSet(owners, want) {
				t.Fatalf("%v of %v: %v, want %v", centers, l.Preference(p), owners, want)
			}
			if want := oraclePlacement(l, p, centers, 2); !sameSet(coordinators, want) ||
				!slices.Equal(coordinators[:len(owners)], owners) {
				t.Fatalf("%v: coordinators %v of owners %v, want %v", centers, coordinators, owners, want)
			}
			if !sameSet(all, l.Preference(p)) || !slices.Equal(all[:len(coordinators)], coordinators) {
				t.Fatalf("%v: preference %v, coordinators %v", centers, all, coordinators)
			}
			if part := 4*p + r.IntN(4); !slices.Equal(splitPlacement.owners(part), owners) ||
				!slices.Equal(splitPlacement.coordinators(part), coordinators) {
				t.Fatalf("%v: a part of partition %d has owners %v, and the whole %v",
					centers, p, splitPlacement.owners(part), owners)
			}
			if slices.ContainsFunc(owners, func(id NodeID) bool { return !slices.Contains(l.Owners(p, MaxReplicas), id) }) {
				outsideOwnerList++
			}
			for _, g := range s.ownersByDC(p) {
				if want := min(int(centers[g.Datacenter]), l.NodesIn(g.Datacenter)); s.byDC != nil && len(g.Owners) != want {
					t.Fatalf("%v: %d owners in %q, want %d", centers, len(g.Owners), g.Datacenter, want)
				}
			}
		}
	}
	if outsideOwnerList < 300 {
		t.Errorf("only %d partitions had owners that are not on their list", outsideOwnerList)
	}
}

// TestPlacementIsBalanced checks that equal nodes in a datacenter own similar shares, and that its
// replicas span as many zones as possible.
func TestPlacementIsBalanced(t *testing.T) {
	r := rand.New(rand.NewPCG(92, 1))
	for _, sizes := range [][][]int{{{3, 3, 3}, {3, 3, 3}}, {{3, 3, 3}, {3, 3, 3}, {3, 3, 3}}, {{4, 4, 4}, {2, 2}, {1, 1, 1}}} {
		l := mustPlan(t, PlanInput{Members: multiDCMembers(r, sizes...), Partitions: 1024, Replicas: MaxReplicas})
		for _, centers := range []Centers{{"d0": 3, "d1": 2}, {"d0": 3}, {"d0": 5, "d1": 1}, {"d0": 1, "d1": 1}} {
			s := newPlacement(l, centers.Replicas(), centers)
			owned, zones := make([]float64, len(l.members)), make(map[uint16]bool)
			for p := range l.Partitions() {
				clear(zones)
				for _, m := range s.ownerIndexes(p) {
					owned[m]++
					if zones[l.memberZone[m]] && centers["d0"] <= 3 {
						t.Fatalf("%v: two owners in zone %d", centers, l.memberZone[m])
					}
					zones[l.memberZone[m]] = true
				}
			}
			for m, want := range s.idealShares() {
				if d := owned[m] - want; want > 0 && max(d, -d) > want/8 {
					t.Errorf("%v over %v: a node owns %v partitions, its share is %.0f", centers, sizes, owned[m], want)
				}
			}
		}
	}
}
