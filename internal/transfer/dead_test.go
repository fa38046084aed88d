package transfer

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// TestMarkOptionalSources replaces node 1 of three. A dead source is optional unless the dead nodes alone
// could have formed a write quorum.
func TestMarkOptionalSources(t *testing.T) {
	base := planLayout(t, 1, 4, nil, 1, 2, 3)
	joint := must[*ring.Epoch](t)(ring.Genesis(base).Begin(planLayout(t, 2, 4, base, 2, 3, 4)))
	for _, c := range []struct {
		name     string
		quorums  []ring.Quorums
		dead     []ring.NodeID
		optional bool
	}{
		{"nobody is dead", majorityQuorums, nil, false},
		{"one of a quorum", []ring.Quorums{{N: 3, R: 3, W: 2}}, []ring.NodeID{nodeID(1)}, true},
		{"a whole quorum", majorityQuorums, []ring.NodeID{nodeID(1), nodeID(2)}, false},
		{"two of all", []ring.Quorums{{N: 3, R: 3, W: ring.All}}, []ring.NodeID{nodeID(1), nodeID(2)}, true},
		{"another bucket has W=1", []ring.Quorums{{N: 3, R: 2, W: 2}, {N: 3, R: 3, W: 1}},
			[]ring.NodeID{nodeID(1)}, false},
	} {
		tasks := Plan(joint, nodeID(4), c.quorums, nil, noNodeLost, 0)
		MarkOptionalSources(tasks, joint, c.quorums, func(n ring.NodeID) bool { return slices.Contains(c.dead, n) })
		var want []ring.NodeID
		if c.optional {
			want = c.dead
		}
		if got := slices.SortedFunc(slices.Values(tasks[0].OptionalSources),
			ring.NodeID.Compare); !slices.Equal(got, want) {
			t.Errorf("%s: optional sources %v, want %v", c.name, got, want)
		}
	}
}

// TestOptionalSource streams a range that requires all three sources. The optional source is read
// if and only if it is up.
func TestOptionalSource(t *testing.T) {
	for _, down := range []bool{false, true} {
		runWithFixture(t, func(t *testing.T, r *streamFixture) {
			r.putOnSources("a", 10, 1)
			r.putOnSources("b", 10, 2)
			r.putOnSources("c", 10, 3)
			r.streamTask.NumRequiredSources, r.streamTask.OptionalSources, r.down[nodeID(3)] =
				3, []ring.NodeID{nodeID(3)}, down
			r.streamToEnd()
			if !r.isVisible("a") || !r.isVisible("b") || r.isVisible("c") == down {
				t.Errorf("down %v: a %v, b %v, c %v", down, r.isVisible("a"), r.isVisible("b"), r.isVisible("c"))
			}
		})
	}
}

// replacementOfNine returns a 3 + 3 + 3 ring in which node 10 replaces node 1. Nodes 1 to 3 share a datacenter.
func replacementOfNine(t *testing.T) (joint *ring.Epoch, group int) {
	in := ring.PlanInput{Partitions: 4, Replicas: ring.MaxReplicas, Version: 1}
	for i := range 9 {
		in.Members = append(in.Members, ring.Member{ID: nodeID(i + 1), Zone: fmt.Sprintf("%c/z", 'a'+i/3), Weight: 1})
	}
	layout, epoch := must[*ring.Layout](t), must[*ring.Epoch](t)
	base := layout(ring.Plan(in))
	resize := ring.Resize{Bucket: 1, Made: 3, To: 9, Centers: ring.Centers{"a": 3, "b": 3, "c": 3}}
	e := epoch(epoch(ring.Genesis(base).Begin(base.Renumber(2), resize)).Commit())
	change := ring.Change{Kind: ring.ReplaceNode, Node: nodeID(1), With: nodeID(10), Zone: "a/z"}
	return epoch(e.Begin(layout(ring.PlanChanges(e.Base, []ring.Change{change}, 3)))), e.Column(1, 3)
}

// markerWithout returns what node 10 records after it has read all sources but the given ones.
func markerWithout(e *ring.Epoch, group int, down, lost []int) (storage.CompletedTransfer, bool) {
	among := func(nodes []int) func(ring.NodeID) bool {
		return func(id ring.NodeID) bool {
			return slices.ContainsFunc(nodes, func(n int) bool { return nodeID(n) == id })
		}
	}
	local := []ring.Quorums{{N: group, R: ring.LocalQuorum, W: ring.LocalQuorum}}
	j := job{Task: Plan(e, nodeID(10), local, nil, among(lost), 0)[0], sourcesRead: map[ring.NodeID]bool{}}
	for _, id := range slices.DeleteFunc(slices.Clone(j.Sources), among(down)) {
		j.sourcesRead[id] = true
	}
	return j.completionMarker(j.SelfIsSource, func(id ring.NodeID) bool { return !among(down)(id) })
}

func TestStreamingOmitsCoveredSources(t *testing.T) {
	joint, group := replacementOfNine(t)
	committed := must[*ring.Epoch](t)(joint.Commit())
	for name, c := range map[string]struct {
		epoch      *ring.Epoch
		down, lost []int
		want       bool
	}{
		"one in each datacenter":               {joint, []int{1, 4, 7}, nil, true},
		"a quorum of the changed datacenter":   {joint, []int{1, 2}, nil, false},
		"a quorum with a lost node":            {joint, []int{2}, []int{1}, false},
		"a lost quorum, and one elsewhere":     {joint, []int{4}, []int{1, 2}, true},
		"an unchanged datacenter":              {joint, []int{1, 7, 8, 9}, nil, true},
		"a majority of all owners":             {joint, []int{1, 4, 7, 8, 9}, nil, false},
		"another datacenter, after the commit": {committed, []int{7, 8, 9}, nil, true},
		"its own datacenter, after the commit": {committed, []int{2, 3}, nil, false},
	} {
		if _, got := markerWithout(c.epoch, group, c.down, c.lost); got != c.want {
			t.Errorf("%s: complete is %v, want %v", name, got, c.want)
		}
	}
}

func TestChangedLevelsInvalidateMarkers(t *testing.T) {
	joint, group := replacementOfNine(t)
	covering, _ := markerWithout(joint, group, []int{1, 4, 7}, nil)
	anySix := storage.CompletedTransfer{Transfer: covering.Transfer, NumSources: 6}
	for _, c := range []struct {
		marker storage.CompletedTransfer
		r, w   int
		want   bool
	}{
		{covering, ring.LocalQuorum, ring.LocalQuorum, true},
		{covering, ring.Majority, ring.Majority, true},
		{covering, ring.LocalQuorum, 2, false}, // needs eight sources, as local_quorum does if any will do
		{covering, ring.LocalQuorum, 3, false},
		{covering, ring.LocalQuorum, ring.LocalOne, false},
		{covering, 7, ring.LocalQuorum, false},
		{anySix, ring.LocalQuorum, ring.LocalQuorum, false},
	} {
		tasks := Plan(joint, nodeID(10), []ring.Quorums{{N: group, R: c.r, W: c.w}}, []storage.CompletedTransfer{c.marker}, noNodeLost, 0)
		if got := len(tasks) < joint.Partitions(); got != c.want {
			t.Errorf("%+v: complete is %v", c, got)
		}
	}
}

// A job that starts over must ask a source that has refused it before, which may be the only one that is up to date.
func TestRestartBesideSilentSourceAsksAllOthers(t *testing.T) {
	runWithFixture(t, func(t *testing.T, r *streamFixture) {
		r.fillSources()
		r.setWatermarks(r.store, 0, r.hlc)
		r.setWatermarks(r.sources[nodeID(2)], r.hlc, r.hlc)
		r.down[nodeID(3)] = true
		r.streamTask.NumRequiredSources = 3
		r.streamTask.mayOmit = func(silent []ring.NodeID, _ bool) bool { return !slices.Contains(silent, nodeID(1)) }
		hasRefused := false
		r.interceptReply = func(from ring.NodeID, _ *peerpb.PullRangeReply, err *error) {
			if from == nodeID(2) && !hasRefused {
				hasRefused, *err = true, ErrRebuilding
			}
		}
		if s, err := r.streamWithTimeout(6, time.Minute); err != nil {
			t.Fatalf("Stream: %v (%+v)", err, s.Progress())
		}
		r.requireItemsFrom(2)
	})
}
