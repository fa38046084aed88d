package ring

import (
	"math/rand/v2"
	"slices"
	"testing"
)

// oraclePreference builds a preference list by brute force. For each position, it walks the ring
// and takes the first unused node from a least-used zone.
func oraclePreference(l *Layout, p int) []NodeID {
	list := slices.Clone(l.Owners(p, l.Replicas()))
	zones, left := zonesOf(l), zoneSizes(l)
	held := make(map[string]int)
	for _, id := range list {
		held[zones[id]]++
		left[zones[id]]--
	}
	var walk []NodeID
	for i := range l.Partitions() {
		walk = append(walk, l.Owners((p+i)%l.Partitions(), l.Replicas())...)
	}
	for _, m := range l.Members() {
		walk = append(walk, m.ID)
	}
	for len(list) < len(l.Members()) {
		round := len(l.Members())
		for zone, n := range left {
			if n > 0 {
				round = min(round, held[zone])
			}
		}
		at := slices.IndexFunc(walk, func(id NodeID) bool {
			return held[zones[id]] == round && !slices.Contains(list, id)
		})
		list = append(list, walk[at])
		held[zones[walk[at]]]++
		left[zones[walk[at]]]--
	}
	return list
}

func TestPreferenceAgainstOracle(t *testing.T) {
	r := rand.New(rand.NewPCG(21, 1))
	for range 120 {
		l := mustPlan(t, randomPlanInput(r))
		for range 4 {
			p := r.IntN(l.Partitions())
			got := l.Preference(p)
			if want := oraclePreference(l, p); !slices.Equal(got, want) {
				t.Fatalf("zones %v: got %v, want %v", zoneSizes(l), got, want)
			}
			checkZoneSpread(t, l, got)
			if len(got) != len(l.Members()) {
				t.Fatalf("%d of %d members are on the list", len(got), len(l.Members()))
			}
			for n := 0; n <= MaxReplicas+1; n++ {
				k := min(n, l.Replicas())
				if !slices.Equal(l.Owners(p, n), got[:k]) {
					t.Fatalf("owners for N=%d are not a prefix of the preference list", n)
				}
				if g := l.Guardians(p, n); !slices.Equal(g, got[:min(2*k, len(got))]) {
					t.Fatalf("guardians for N=%d are not a prefix of the preference list: %v", n, g)
				}
			}
		}
	}
}

// TestPreferenceOfUnevenLayout checks that preference lists are complete even for a layout from a
// planner that ignores zones.
func TestPreferenceOfUnevenLayout(t *testing.T) {
	r := rand.New(rand.NewPCG(22, 1))
	for range 100 {
		l := randomLayout(r, 1+r.IntN(9), 8)
		for p := range l.Partitions() {
			if got, want := l.Preference(p), oraclePreference(l, p); !slices.Equal(got, want) {
				t.Fatalf("zones %v: got %v, want %v", zoneSizes(l), got, want)
			}
		}
	}
}

func TestPreflistForEveryDownSet(t *testing.T) {
	r := rand.New(rand.NewPCG(23, 1))
	for nodes := 1; nodes <= 9; nodes++ {
		l := mustPlan(t, PlanInput{Members: testMembers(r, nodes, 3), Partitions: 4, Replicas: min(MaxReplicas, nodes)})
		for mask := range 1 << nodes {
			up := func(id NodeID) bool {
				i, _ := l.memberIndex(id)
				return mask>>i&1 != 0
			}
			for n := 0; n <= l.Replicas()+1; n++ {
				checkPreflist(t, l, mask%4, n, up)
			}
		}
	}
}

func checkPreflist(t *testing.T, l *Layout, p, n int, up func(NodeID) bool) {
	t.Helper()
	upCalls := make(map[NodeID]int)
	got := l.Preflist(p, n, func(id NodeID) bool { upCalls[id]++; return up(id) })
	owners, guardians := l.Owners(p, n), l.Guardians(p, n)
	var want []Target
	var down []NodeID
	for _, id := range owners {
		if up(id) {
			want = append(want, Target{Node: id})
		} else {
			down = append(down, id)
		}
	}
	reachable := 0
	for i, id := range guardians {
		if upCalls[id] > 1 {
			t.Fatalf("checked one node's liveness %d times", upCalls[id])
		}
		if !up(id) {
			continue
		}
		reachable++
		if i >= len(owners) && len(down) > 0 {
			want = append(want, Target{Node: id, HintFor: down[0]})
			down = down[1:]
		}
	}
	if !slices.Equal(got, want) || len(got) != min(len(owners), reachable) {
		t.Fatalf("N=%d: got %v, want %v (%d guardians up)", n, got, want, reachable)
	}
	checkTargets(t, l, p, n, got, up)
}

// checkTargets checks the order-independent invariants of a target list.
func checkTargets(t *testing.T, l *Layout, p, n int, got []Target, up func(NodeID) bool) {
	t.Helper()
	nodes, hasFallback := make(map[NodeID]bool), make(map[NodeID]bool)
	for _, target := range got {
		if nodes[target.Node] || !up(target.Node) || !l.IsGuardian(p, n, target.Node) {
			t.Fatalf("target %v is a duplicate, is down or is not an eligible coordinator", target)
		}
		nodes[target.Node] = true
		if target.HintFor.IsZero() {
			if !l.IsOwner(p, n, target.Node) {
				t.Fatalf("%v is neither an owner nor a fallback", target.Node)
			}
			continue
		}
		if hasFallback[target.HintFor] || up(target.HintFor) ||
			!l.IsOwner(p, n, target.HintFor) || l.IsOwner(p, n, target.Node) {
			t.Fatalf("target %v: want a fallback for one unreachable owner", target)
		}
		hasFallback[target.HintFor] = true
	}
}

func TestAppendPreflistAllocatesNothing(t *testing.T) {
	l := mustPlan(t, PlanInput{Members: testMembers(rand.New(rand.NewPCG(24, 1)), 12, 3), Partitions: 16, Replicas: 7})
	down := l.Owners(3, 1)[0]
	up := func(id NodeID) bool { return id != down }
	dst := make([]Target, 0, MaxReplicas)
	l.Guardians(3, 3)
	if n := testing.AllocsPerRun(100, func() { dst = l.AppendPreflist(dst[:0], 3, 3, up) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
