package ring

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/test/long"
)

func TestDatacenter(t *testing.T) {
	for zone, want := range map[string]string{
		"": "", "rack1": "", "eu/rack1": "eu", "eu/room2/rack1": "eu", "eu/": "eu", "/rack1": "", "eu": "",
	} {
		if got := Datacenter(zone); got != want {
			t.Errorf("zone %q is in datacenter %q, want %q", zone, got, want)
		}
	}
}

// multiDCMembers returns members in datacenters "d0", "d1", and so on. centers[d][z] is the number
// of nodes in zone z of datacenter d.
func multiDCMembers(r *rand.Rand, centers ...[]int) []Member {
	var zones []string
	for d, sizes := range centers {
		for z, size := range sizes {
			zones = append(zones, slices.Repeat([]string{fmt.Sprintf("d%d/z%d", d, z)}, size)...)
		}
	}
	members := testMembers(r, len(zones), 1)
	for i := range members {
		members[i].Zone = zones[i]
	}
	return members
}

// randomMultiDCMembers generates members in up to four datacenters of up to four zones each. Sizes and
// weights may be uniform or random.
func randomMultiDCMembers(r *rand.Rand) []Member {
	centers := make([][]int, 1+r.IntN(4))
	even := r.IntN(2) == 0
	zones, size := 1+r.IntN(4), 1+r.IntN(4)
	for d := range centers {
		if !even {
			zones = 1 + r.IntN(4)
		}
		for range zones {
			if !even {
				size = 1 + r.IntN(4)
			}
			centers[d] = append(centers[d], size)
		}
	}
	members := multiDCMembers(r, centers...)
	if r.IntN(3) == 0 {
		for i := range members {
			members[i].Weight = 1 + r.Uint32N(4)
		}
	}
	return members
}

// checkDatacenterSpread fails unless every prefix of the list is spread evenly across datacenters, and across
// the zones of each: none may have two more nodes than another that still has an unused node.
func checkDatacenterSpread(t *testing.T, l *Layout, list []NodeID) {
	t.Helper()
	zones := zonesOf(l)
	size, used := make(map[string]int), make(map[string]int) // keyed by zone or by datacenter + "!"
	names := func(id NodeID) [2]string { return [2]string{zones[id], Datacenter(zones[id]) + "!"} }
	for _, m := range l.Members() {
		for _, name := range names(m.ID) {
			size[name]++
		}
	}
	for i, id := range list {
		if slices.Contains(list[:i], id) {
			t.Fatalf("%v is on the list twice", id)
		}
		for _, name := range names(id) {
			used[name]++
		}
		for a := range size {
			for b := range size {
				isDatacenter := a[len(a)-1] == '!'
				together := isDatacenter == (b[len(b)-1] == '!') && (isDatacenter || Datacenter(a) == Datacenter(b))
				if together && used[a] > used[b]+1 && used[b] < size[b] {
					t.Fatalf("the first %d hold %d of %s and %d of %s (%v)", i+1, used[a], a, used[b], b, size)
				}
			}
		}
	}
}

func TestPlanSpreadsOverDatacenters(t *testing.T) {
	r := rand.New(rand.NewPCG(31, 1))
	for range long.Rounds(100) {
		in := PlanInput{Members: randomMultiDCMembers(r), Partitions: 1 << r.IntN(8)}
		for range 3 { // apply arbitrary membership changes
			in.Replicas = min(MaxReplicas, len(in.Members))
			l := mustPlan(t, in)
			for p := range l.Partitions() {
				checkDatacenterSpread(t, l, l.Owners(p, in.Replicas))
			}
			checkDatacenterSpread(t, l, l.Preference(r.IntN(l.Partitions())))
			next := randomMultiDCMembers(r)
			copy(next, in.Members[:r.IntN(min(len(in.Members), len(next))+1)])
			in.Previous, in.Members = l, next
		}
	}
}

// TestPlanBalancesDatacenters checks that equal nodes in equal datacenters own equal shares for
// every N, and that growing the ring moves little data.
func TestPlanBalancesDatacenters(t *testing.T) {
	r := rand.New(rand.NewPCG(32, 1))
	for _, centers := range [][][]int{
		{{3}, {3}}, {{2, 2}, {2, 2}}, {{1, 1, 1}, {1, 1, 1}}, {{3, 3, 3}, {3, 3, 3}}, {{4, 4}, {4, 4}, {4, 4}}, {{1, 1}, {1, 1}, {1, 1}, {1, 1}},
	} {
		members := multiDCMembers(r, centers...)
		in := PlanInput{Members: members, Partitions: 256, Replicas: min(MaxReplicas, len(members))}
		l := mustPlan(t, in)
		newcomer := multiDCMembers(r, []int{1})
		in.Members, in.Previous = append(newcomer, members...), l
		grown := mustPlan(t, in)
		for n := 1; n <= in.Replicas; n++ {
			if d := countImbalance(l, n); d > 1 {
				t.Errorf("%v, N=%d: counts differ by %d", centers, n, d)
			}
			if got, least := countMovedReplicas(l, grown, n); got > 2*least {
				t.Errorf("%v, N=%d: adding a node makes %d new owners, the minimum is %d", centers, n, got, least)
			}
		}
	}
}

// TestPlanManyNodesInDatacenters is a regression test for extremely slow planning with uneven
// zones.
func TestPlanManyNodesInDatacenters(t *testing.T) {
	long.Test(t)
	r := rand.New(rand.NewPCG(33, 1))
	for _, centers := range [][][]int{{{167, 167, 166}, {167, 167, 166}}, {{334}, {100, 100, 133}, {300, 33}}} {
		members := multiDCMembers(r, centers...)
		l := mustPlan(t, PlanInput{Members: members, Partitions: 16384, Replicas: MaxReplicas})
		for p := range 64 {
			checkDatacenterSpread(t, l, l.Owners(p*256, MaxReplicas))
		}
	}
}

func TestPreviewOfDatacenters(t *testing.T) {
	r := rand.New(rand.NewPCG(34, 1))
	for _, c := range []struct {
		centers [][]int
		n       int
		want    string // substring of the only zone warning; empty for none
	}{
		{[][]int{{1, 1, 1}, {1, 1, 1}}, 6, ""},
		{[][]int{{2}, {1, 1, 1}}, 2, ""},
		{[][]int{{2}, {1, 1, 1}}, 3, `up to 2 replicas in datacenter "d0", whose nodes span only 1 zone`},
		{[][]int{{2}, {2}}, 3, "N=3, but the nodes span only 2 zones"},
	} {
		members := multiDCMembers(r, c.centers...)
		in := PlanInput{Members: members, Partitions: 64, Replicas: len(members)}
		l := mustPlan(t, in)
		in.Version = 1
		v, err := Genesis(l).Preview(mustPlan(t, in), []int{c.n})
		if err != nil {
			t.Fatal(err)
		}
		if z := v.ByN[0].Zones; z.Zones != z.Want {
			t.Errorf("%v, N=%d: %+v", c.centers, c.n, z)
		}
		got := slices.DeleteFunc(v.Warnings, func(w Warning) bool { return w.Kind == UnmetWeight })
		if len(got) > 0 != (c.want != "") || c.want != "" && (len(got) > 1 || !strings.Contains(got[0].Text, c.want)) {
			t.Errorf("%v, N=%d: %v, want %q", c.centers, c.n, got, c.want)
		}
	}
}

// TestOwnersByDC checks that ownersByDC preserves the order of owners and omits datacenters that have
// none.
func TestOwnersByDC(t *testing.T) {
	r := rand.New(rand.NewPCG(35, 1))
	for range 100 {
		members := randomMultiDCMembers(r)
		l := mustPlan(t, PlanInput{Members: members, Partitions: 8, Replicas: min(MaxReplicas, len(members))})
		zones := zonesOf(l)
		for p := range l.Partitions() {
			for n := range MaxReplicas + 1 {
				want := make(map[string][]NodeID)
				for _, id := range l.Owners(p, n) {
					name := Datacenter(zones[id])
					want[name] = append(want[name], id)
				}
				groups := placement{layout: l, n: n}.ownersByDC(p)
				for i, g := range groups {
					if !slices.Equal(g.Owners, want[g.Datacenter]) || i > 0 && groups[i-1].Datacenter >= g.Datacenter {
						t.Fatalf("partition %d, N=%d: %v, want %v", p, n, groups, want)
					}
				}
				if len(groups) != len(want) {
					t.Fatalf("partition %d, N=%d: %v, want %v", p, n, groups, want)
				}
			}
		}
		for _, m := range members {
			if name, ok := l.DatacenterOf(m.ID); !ok || name != Datacenter(m.Zone) {
				t.Fatalf("%v is in %q, %v", m, name, ok)
			}
		}
		if name, ok := l.DatacenterOf(NodeID{1}); ok {
			t.Fatalf("a non-member is in datacenter %q", name)
		}
	}
}

// TestSourcesNeeded checks that the number of streaming sources is large enough to intersect every
// quorum of every datacenter.
func TestSourcesNeeded(t *testing.T) {
	for _, c := range []struct {
		centers    [][]int
		n          int
		r, w, need int
	}{
		{[][]int{{1, 1, 1}, {1, 1, 1}}, 6, LocalQuorum, LocalQuorum, 5},
		{[][]int{{1, 1, 1}, {1, 1, 1}}, 6, LocalOne, EachQuorum, 3},
		{[][]int{{1, 1, 1}, {1, 1, 1}}, 6, EachQuorum, EachQuorum, 3},
		{[][]int{{1, 1, 1}, {1, 1, 1}}, 6, LocalOne, 6, 1},
		{[][]int{{1, 1, 1}, {1, 1, 1}}, 6, 6, LocalOne, 6},
		{[][]int{{1, 1, 1}, {1, 1, 1}}, 6, 4, 4, 4},
		{[][]int{{1, 1}, {1, 1}}, 4, LocalQuorum, LocalQuorum, 3},
		{[][]int{{1, 1}, {1}}, 3, LocalQuorum, LocalQuorum, 3},
		{[][]int{{1, 1, 1}}, 3, LocalQuorum, LocalQuorum, 2},
	} {
		members := multiDCMembers(rand.New(rand.NewPCG(36, 1)), c.centers...)
		e := Genesis(mustPlan(t, PlanInput{Members: members, Partitions: 1, Replicas: c.n}))
		if got := e.SourcesNeeded(0, Quorums{c.n, c.r, c.w}); got != c.need {
			t.Errorf("%+v: %d", c, got)
		}
	}
}
