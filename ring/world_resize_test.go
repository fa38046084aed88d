package ring

import (
	"maps"
	"testing"

	"github.com/starling-db/starling/test/long"
)

// worldBucket is the ID of the bucket that holds the registers.
const worldBucket = 7

// bucketGroup returns the bucket's replication group in e.
func (w *world) bucketGroup(e *Epoch) int { return e.Column(worldBucket, w.q.N) }

// replicas returns the bucket's N in the base and next layouts of e.
func (w *world) replicas(e *Epoch) [2]int {
	n := [2]int{e.Replicas(w.bucketGroup(e)), e.NextReplicas(w.bucketGroup(e))}
	if w.disabled.oldSize {
		n[1] = n[0]
	}
	return n
}

// ownerListLen returns the length of the owner lists.
func (w *world) ownerListLen() int {
	if w.sizes == nil {
		return w.q.N
	}
	return worldNodes
}

// resizes returns a random change of the bucket's replication for up to half of the rebalances.
func (w *world) resizes(e *Epoch) []Resize {
	if w.sizes == nil || w.r.IntN(2) == 0 {
		return nil
	}
	to := Resize{Bucket: worldBucket, Made: w.q.N, To: w.sizes[w.r.IntN(len(w.sizes))]}
	if w.dcReplicaChoices != nil && w.r.IntN(4) > 0 {
		to.Centers = w.dcReplicaChoices[w.r.IntN(len(w.dcReplicaChoices))]
		to.To = to.Centers.Replicas()
	}
	if own, _ := e.Resized(w.bucketGroup(e)); to.To == e.Replicas(w.bucketGroup(e)) && maps.Equal(to.Centers, own.Centers) {
		return nil
	}
	return []Resize{to}
}

// passesEpochCheck reports whether a node at e serves a request that was planned at the given epoch.
func (w *world) passesEpochCheck(e *Epoch, epoch, p int, pull bool) bool {
	planned := w.bucketGroup(w.log[epoch])
	first, last := e.PartitionRange(p)
	switch {
	case pull && !w.disabled.staleStreams:
		return e.FenceRange(uint64(epoch), first, last, planned) == Serve
	case pull, w.disabled.staleGroup:
		return e.Fence(uint64(epoch), p, planned) == Serve
	}
	return e.FenceBucket(uint64(epoch), p, worldBucket, planned) == Serve
}

var resizeQuorums = []Quorums{{3, Majority, Majority}, {3, 1, All}, {3, All, 1}, {2, Majority, Majority}, {5, Majority, Majority}, {3, All, Majority}, {1, All, All}}

// TestResizesLoseNoWrites runs the rebalance simulation for a bucket whose N changes back and forth,
// with or without a change of owners.
func TestResizesLoseNoWrites(t *testing.T) {
	commits, reads, resized := 0, 0, 0
	for seed := range uint64(300) {
		w := newWorld(seed, resizeQuorums[seed%uint64(len(resizeQuorums))], disabledRules{}, 1, 2, 3, 4, 5)
		w.checkDrops = true
		if w.run(2000); w.violation != "" {
			t.Fatalf("seed %d, %+v: %s", seed, w.q, w.violation)
		}
		commits += w.commits
		reads += w.reads
		for i, e := range w.log[1:] {
			if !e.Joint() && w.replicas(e)[0] != w.replicas(w.log[i])[0] {
				resized++
			}
		}
	}
	t.Logf("%d commits, %d resizes, %d reads", commits, resized, reads)
	if commits < 1000 || resized < 150 || reads < 5000 {
		t.Fatalf("%d commits, %d resizes, and %d reads: too few for adequate coverage", commits, resized, reads)
	}
}

var (
	worldDCReplicas = []Centers{{"a": 3, "b": 2}, {"a": 1, "b": 2}, {"a": 2}, {"b": 3}, {"a": 2, "b": 2}, {"a": 1, "b": 3}, {"a": 3, "b": 3}}
	dcResizeQuorums = append([]Quorums{
		{3, LocalQuorum, LocalQuorum}, {3, EachQuorum, LocalQuorum}, {3, LocalQuorum, EachQuorum}, {4, EachQuorum, EachQuorum}, {3, All, LocalOne},
	}, resizeQuorums...)
)

func newDCResizeWorld(seed uint64, off disabledRules) *world {
	w := newWorld(seed, dcResizeQuorums[seed%uint64(len(dcResizeQuorums))], off, 1, 2, 3, 4, 5)
	w.dcReplicaChoices = worldDCReplicas
	return w
}

// TestDatacenterResizesLoseNoWrites runs the resize simulation for a bucket whose replica counts per
// datacenter are repeatedly changed or cleared.
func TestDatacenterResizesLoseNoWrites(t *testing.T) {
	long.Test(t)
	commits, reads, named := 0, 0, 0
	for seed := range uint64(300) {
		w := newDCResizeWorld(seed, disabledRules{})
		w.checkDrops = true
		if w.run(2000); w.violation != "" {
			t.Fatalf("seed %d, %+v: %s", seed, w.q, w.violation)
		}
		commits += w.commits
		reads += w.reads
		for i, e := range w.log[1:] {
			own, _ := e.Resized(w.bucketGroup(e))
			if was, _ := w.log[i].Resized(w.bucketGroup(w.log[i])); !e.Joint() && !maps.Equal(own.Centers, was.Centers) {
				named++
			}
		}
	}
	t.Logf("%d commits, %d per-datacenter resizes, %d reads", commits, named, reads)
	if commits < 500 || named < 100 || reads < 2500 {
		t.Fatalf("%d commits, %d per-datacenter resizes, and %d reads: too few for adequate coverage", commits, named, reads)
	}
}

// TestDatacenterResizeRulesAreNeeded checks that disabling any of the listed rules violates an invariant
// when per-datacenter replica counts change.
func TestDatacenterResizeRulesAreNeeded(t *testing.T) {
	for name, off := range map[string]disabledRules{
		"replicas serve requests for the old group": {staleGroup: true},
		"both layouts' quorums use the old N":       {oldSize: true},
		"commit before streaming completes":         {commitIncomplete: true},
		"one source is enough":                      {oneSource: true},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(3000) {
				w := newDCResizeWorld(seed, off)
				if w.run(2000); w.violation != "" {
					t.Logf("seed %d, %+v: %s", seed, w.q, w.violation)
					return
				}
			}
			t.Error("disabling the rule violated no invariant")
		})
	}
}

// TestEveryResizeRuleIsNeeded checks that disabling either resize rule violates an invariant.
func TestEveryResizeRuleIsNeeded(t *testing.T) {
	for name, c := range map[string]struct {
		off disabledRules
	}{
		"replicas serve requests for the old group": {off: disabledRules{staleGroup: true}},
		"both layouts' quorums use the old N":       {off: disabledRules{oldSize: true}},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(3000) {
				w := newWorld(seed, resizeQuorums[seed%uint64(len(resizeQuorums))], c.off, 1, 2, 3, 4, 5)
				if w.run(2000); w.violation != "" {
					t.Logf("seed %d, %+v: %s", seed, w.q, w.violation)
					return
				}
			}
			t.Error("disabling the rule violated no invariant")
		})
	}
}

// TestStreamAfterBucketLeftGroup covers a case that random simulations rarely reach. Node 3
// replaces node 2. Before node 3 streams, a resize (later aborted) moves the bucket to another
// replication group. The sources must reject node 3's stale request: if they replied without the
// bucket's items, node 2 would drop a replica that node 3 lacks.
func TestStreamAfterBucketLeftGroup(t *testing.T) {
	for _, off := range []bool{false, true} {
		w := newWorld(1, Quorums{3, Majority, Majority}, disabledRules{staleStreams: off}, 5)
		w.checkDrops, w.partitionedNode = true, worldNodes
		members := w.log[0].Base.Members()
		layout := func(version uint64, owners ...uint16) *Layout { return newLayout(version, members, 1, 6, owners) }
		w.log, w.sets = history{Genesis(layout(0, 0, 1, 2, 3, 4, 5))}, nil
		w.recordOwnerSets()
		at := func(epoch int, nodes ...int) {
			for _, i := range nodes {
				w.nodes[i].epoch = epoch
			}
		}
		pull := func(by, from int) {
			for k := range worldRegisters {
				w.streamRegister(by, from, k)
			}
		}
		w.ackedAt[0][0], w.nodes[0].data[0], w.nodes[2].data[0] = 1, 1, 1
		w.log.begin(layout(1, 0, 1, 3, 2, 4, 5))
		w.recordOwnerSets()
		at(1, 0, 1, 2, 3)
		pull(0, 0)
		pull(0, 1)
		pull(1, 1)
		pull(1, 0)
		if blocked := w.log.last().MayCommit(w.rebalanceQuorums(w.log.last()), w.facts(w.log.last())); len(blocked) > 0 {
			t.Fatal(blocked)
		}
		w.log.end(true)
		w.recordOwnerSets()
		w.log.begin(layout(3, 0, 1, 3, 2, 4, 5), Resize{Bucket: worldBucket, Made: 3, To: 5})
		w.recordOwnerSets()
		at(2, 3)
		at(3, 0, 1, 2)
		pull(3, 0)
		pull(3, 1)
		w.log.end(false)
		w.recordOwnerSets()
		at(4, 0, 1, 2, 3)
		w.drop(2, 0)
		if (w.violation != "") != off {
			t.Errorf("stale streams allowed: %v, violation: %q", off, w.violation)
		}
	}
}
