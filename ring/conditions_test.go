package ring

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
)

// fiveNodeJointEpoch returns a joint epoch that moves partition 1 from nodes 1, 2, 3 to nodes 3, 4, 5.
// Partition 0 keeps its owners.
func fiveNodeJointEpoch(t *testing.T) *Epoch {
	var members []Member
	for i := range 5 {
		members = append(members, Member{ID: simNodeID(i), Weight: 1})
	}
	e, err := Genesis(newLayout(0, members, 2, 3, []uint16{0, 1, 2, 0, 1, 2})).Begin(newLayout(1, members, 2, 3, []uint16{2, 0, 1, 2, 3, 4}))
	if err != nil {
		t.Fatal(err)
	}
	return e
}

// makeFacts returns Facts in which the nodes in at have reached epoch 1, and the nodes in complete
// have finished streaming partition 1 for that epoch.
func makeFacts(at, complete []int) Facts {
	return Facts{
		Epoch: func(id NodeID) uint64 {
			if slices.Contains(at, simNodeIndex(id)) {
				return 1
			}
			return 0
		},
		Complete: func(id NodeID, p, n int, origin uint64) bool {
			return p == 1 && origin == 1 && slices.Contains(complete, simNodeIndex(id))
		},
	}
}

func nodeIDs(of ...int) (ids []NodeID) {
	for _, i := range of {
		ids = append(ids, simNodeID(i))
	}
	return ids
}

func TestMayCommit(t *testing.T) {
	e := fiveNodeJointEpoch(t)
	fenced := func(have, need int, missing ...int) Block {
		return Block{1, 3, OldFenced, have, need, nodeIDs(missing...)}
	}
	complete := func(have, need int, missing ...int) Block {
		return Block{1, 3, NewComplete, have, need, nodeIDs(missing...)}
	}
	for _, c := range []struct {
		r, w         int
		at, complete []int
		want         []Block
	}{
		{2, 2, nil, nil, []Block{fenced(0, 2, 0, 1, 2), complete(0, 2, 2, 3, 4)}},
		{2, 2, []int{0, 3, 4}, []int{4}, []Block{fenced(1, 2, 1, 2), complete(1, 2, 2, 3)}},
		{2, 2, []int{0, 2}, []int{4}, []Block{complete(1, 2, 2, 3)}},
		{2, 2, []int{0}, []int{2, 4}, []Block{fenced(1, 2, 1, 2)}},
		{2, 2, []int{0, 2}, []int{2, 4}, nil},
		{2, 2, []int{0, 2}, []int{0, 1}, []Block{complete(0, 2, 2, 3, 4)}},
		{3, 1, []int{0, 2}, []int{3}, []Block{fenced(2, 3, 1)}},
		{3, 1, []int{0, 1, 2}, []int{3}, nil},
		{1, 3, []int{0, 1, 2}, []int{2, 3}, []Block{complete(2, 3, 4)}},
		{1, 3, []int{0, 2}, []int{2, 3, 4}, []Block{fenced(2, 3, 1)}},
		{3, 3, []int{1}, []int{2, 3, 4}, nil},
	} {
		q := Quorums{3, c.r, c.w}
		if got := e.MayCommit(q, makeFacts(c.at, c.complete)); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%+v, at %v, complete %v:\ngot  %v\nwant %v", q, c.at, c.complete, got, c.want)
		}
	}
	s := fenced(1, 2, 1).String()
	if want := "partition 1 at N=3: 1 of the required 2 old owners have acknowledged the rebalance; waiting for 1 more from the nodes [" +
		simNodeID(1).String() + "]"; s != want {
		t.Errorf("got %q, want %q", s, want)
	}
	if got := complete(0, 1).String(); !slices.Contains([]string{"partition 1 at N=3: 0 of the required 1 new owners have received all their data; waiting for 1 more from the nodes []"}, got) || Rule(9).String() != "unknown" {
		t.Errorf("got %q", got)
	}
}

// TestMayCommitIgnoresUnmovedPartitions checks that a rebalance that moves no data, such as a
// split, can commit immediately.
func TestMayCommitIgnoresUnmovedPartitions(t *testing.T) {
	l := mustPlan(t, PlanInput{Members: testMembers(rand.New(rand.NewPCG(95, 1)), 5, 1), Partitions: 8, Replicas: 5})
	s, err := Split(l, 16, 1)
	if err != nil {
		t.Fatal(err)
	}
	e, err := Genesis(l).Begin(s)
	if err != nil {
		t.Fatal(err)
	}
	if got := e.MayCommit(Quorums{3, 2, 2}, makeFacts(nil, nil)); got != nil {
		t.Errorf("got %v", got)
	}
}

// TestMayCommitIsMonotonic checks that once MayCommit or MayDrop allows an action, progress reports
// from more nodes never disallow it.
func TestMayCommitIsMonotonic(t *testing.T) {
	r := rand.New(rand.NewPCG(96, 1))
	joint := fiveNodeJointEpoch(t)
	stable, err := joint.Commit()
	if err != nil {
		t.Fatal(err)
	}
	for range 2000 {
		q := Quorums{3, 1 + r.IntN(3), 1 + r.IntN(3)}
		at, complete := r.Perm(5)[:r.IntN(6)], r.Perm(5)[:r.IntN(6)]
		less := makeFacts(at[:r.IntN(len(at)+1)], complete[:r.IntN(len(complete)+1)])
		if len(joint.MayCommit(q, less)) == 0 && len(joint.MayCommit(q, makeFacts(at, complete))) > 0 {
			t.Fatalf("%+v: at %v, complete %v blocks a commit that a subset allows", q, at, complete)
		}
		for i := range 5 {
			if stable.MayDrop(simNodeID(i), 1, 3, less) &&
				!stable.MayDrop(simNodeID(i), 1, 3, makeFacts(at, complete)) {
				t.Fatalf("more progress revoked node %d's permission to drop", i)
			}
		}
	}
}

func TestMayDrop(t *testing.T) {
	joint := fiveNodeJointEpoch(t)
	stable, err := joint.Commit()
	if err != nil {
		t.Fatal(err)
	}
	aborted, err := joint.Abort()
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		e        *Epoch
		p        int
		complete []int
		want     []int
	}{
		{joint, 1, []int{2, 3, 4}, nil},
		{stable, 1, []int{2, 3}, nil},
		{stable, 1, []int{2, 3, 4}, []int{0, 1}},
		{stable, 0, nil, []int{3, 4}},
		{aborted, 1, nil, []int{3, 4}},
	} {
		var got []int
		for i := range 5 {
			if c.e.MayDrop(simNodeID(i), c.p, 3, makeFacts(nil, c.complete)) {
				got = append(got, i)
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("epoch %d, partition %d, complete %v: %v may drop, want %v", c.e.Number, c.p, c.complete, got, c.want)
		}
	}
	// Ownership depends on N: a node that is an owner only at a larger N may drop the data of a
	// smaller N.
	if joint.MayDrop(simNodeID(2), 1, 3, makeFacts(nil, nil)) ||
		!joint.MayDrop(simNodeID(4), 1, 2, makeFacts(nil, nil)) {
		t.Error("MayDrop ignores N")
	}
}

func TestMayDropWithoutOwnersThatWaitForSpace(t *testing.T) {
	stable, err := fiveNodeJointEpoch(t).Commit()
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		complete, waiting []int
		want              bool
	}{
		{[]int{2, 3}, []int{4}, true},
		{[]int{2, 3}, []int{0, 2, 3}, false},
		{[]int{2}, []int{3, 4}, false},
		{[]int{2}, []int{3}, false},
	} {
		facts := makeFacts(nil, c.complete)
		facts.WaitsForSpace = func(id NodeID) bool { return slices.Contains(c.waiting, simNodeIndex(id)) }
		if got := stable.MayDrop(simNodeID(0), 1, 3, facts); got != c.want {
			t.Errorf("complete %v, waiting %v: MayDrop = %t, want %t", c.complete, c.waiting, got, c.want)
		}
	}
}

func TestMayDropWithoutExcusedOwner(t *testing.T) {
	stable, err := fiveNodeJointEpoch(t).Commit()
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		owners string // for each owner: complete, excused, waiting for space or streaming
		want   bool
	}{
		{"e", false},
		{"ce", true}, {"ec", true}, {"se", false}, {"we", false}, {"ee", false}, {"cw", false},
		{"cce", true}, {"cse", false}, {"cwe", false}, {"cee", false},
	} {
		owners := stable.Owners(1, len(c.owners))
		is := func(state byte) func(NodeID) bool {
			return func(id NodeID) bool { return c.owners[slices.Index(owners, id)] == state }
		}
		facts := Facts{
			Complete: func(id NodeID, _, _ int, _ uint64) bool { return is('c')(id) },
			Excused:  is('e'), WaitsForSpace: is('w'),
		}
		if stable.Origin(1, len(owners)) == 0 {
			t.Fatalf("the first %d owners have not changed", len(owners))
		}
		if got := stable.MayDrop(simNodeID(0), 1, len(owners), facts); got != c.want {
			t.Errorf("owners %s: MayDrop = %t, want %t", c.owners, got, c.want)
		}
	}
}

func TestPullSources(t *testing.T) {
	joint := fiveNodeJointEpoch(t)
	stable, err := joint.Commit()
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		e       *Epoch
		p       int
		pullers []int
		from    []NodeID
	}{
		{joint, 0, nil, nil},
		{joint, 1, []int{2, 3, 4}, nodeIDs(0, 1, 2)},
		{stable, 0, nil, nil},
		{stable, 1, []int{2, 3, 4}, nodeIDs(2, 3, 4)},
	} {
		for i := range 5 {
			for q, need := range map[Quorums]int{
				{3, 1, 1}: 3, {3, 2, 1}: 3, {3, 3, 1}: 3, {3, 1, 2}: 2, {3, 2, 2}: 2, {3, 3, 2}: 3, {3, 1, 3}: 1, {3, 2, 3}: 2, {3, 3, 3}: 3,
			} {
				got, ok := c.e.Pull(simNodeID(i), c.p, q)
				if ok != slices.Contains(c.pullers, i) || ok && !reflect.DeepEqual(got, Pull{1, c.from, need}) {
					t.Errorf("epoch %d, partition %d, %+v: node %d pulls %+v, %v", c.e.Number, c.p, q, i, got, ok)
				}
			}
		}
	}
}
