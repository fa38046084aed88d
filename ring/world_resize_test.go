package ring

import (
	"maps"
	"testing"

	"github.com/starling-db/starling/test/long"
)

// simBucketID is the ID of the bucket that holds the registers.
const simBucketID = 7

// bucketGroup returns the bucket's replication group in e.
func (w *simulation) bucketGroup(e *Epoch) int { return e.Column(simBucketID, w.quorums.N) }

// replicationFactors returns the bucket's N in the base and next layouts of e.
func (w *simulation) replicationFactors(e *Epoch) [2]int {
	n := [2]int{e.Replicas(w.bucketGroup(e)), e.NextReplicas(w.bucketGroup(e))}
	if w.disabled.useOldN {
		n[1] = n[0]
	}
	return n
}

// ownerListLen returns the length of the owner lists.
func (w *simulation) ownerListLen() int {
	if w.replicaChoices == nil {
		return w.quorums.N
	}
	return numSimNodes
}

// randomResizes returns a random change of the bucket's replication for up to half of the rebalances.
func (w *simulation) randomResizes(e *Epoch) []Resize {
	if w.replicaChoices == nil || w.r.IntN(2) == 0 {
		return nil
	}
	to := Resize{Bucket: simBucketID, Made: w.quorums.N, To: w.replicaChoices[w.r.IntN(len(w.replicaChoices))]}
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
func (w *simulation) passesEpochCheck(e *Epoch, epoch, p int, stream bool) bool {
	planned := w.bucketGroup(w.epochs[epoch])
	first, last := e.PartitionRange(p)
	switch {
	case stream && !w.disabled.serveStaleStreams:
		return e.FenceRange(uint64(epoch), first, last, planned) == Serve
	case stream, w.disabled.serveStaleGroup:
		return e.Fence(uint64(epoch), p, planned) == Serve
	}
	return e.FenceBucket(uint64(epoch), p, simBucketID, planned) == Serve
}

var resizeQuorums = []Quorums{{3, Majority, Majority}, {3, 1, All}, {3, All, 1}, {2, Majority, Majority}, {5, Majority, Majority}, {3, All, Majority}, {1, All, All}}

// TestResizesLoseNoWrites runs the rebalance simulation for a bucket whose N changes back and forth,
// with or without a change of owners.
func TestResizesLoseNoWrites(t *testing.T) {
	commits, reads, resized := 0, 0, 0
	for seed := range uint64(300) {
		w := newSimulation(seed, resizeQuorums[seed%uint64(len(resizeQuorums))], disabledRules{}, 1, 2, 3, 4, 5)
		w.checkDrops = true
		if w.run(2000); w.violation != "" {
			t.Fatalf("seed %d, %+v: %s", seed, w.quorums, w.violation)
		}
		commits += w.commits
		reads += w.reads
		for i, e := range w.epochs[1:] {
			if !e.Joint() && w.replicationFactors(e)[0] != w.replicationFactors(w.epochs[i])[0] {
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
	simDCReplicas = []Centers{
		{"a": 3, "b": 2}, {"a": 1, "b": 2}, {"a": 2}, {"b": 3}, {"a": 2, "b": 2}, {"a": 1, "b": 3}, {"a": 3, "b": 3},
	}
	dcResizeQuorums = append([]Quorums{
		{3, LocalQuorum, LocalQuorum}, {3, EachQuorum, LocalQuorum}, {3, LocalQuorum, EachQuorum}, {4, EachQuorum, EachQuorum}, {3, All, LocalOne},
	}, resizeQuorums...)
)

func newDCResizeSimulation(seed uint64, off disabledRules) *simulation {
	w := newSimulation(seed, dcResizeQuorums[seed%uint64(len(dcResizeQuorums))], off, 1, 2, 3, 4, 5)
	w.dcReplicaChoices = simDCReplicas
	return w
}

// TestDatacenterResizesLoseNoWrites runs the resize simulation for a bucket whose replica counts per
// datacenter are repeatedly changed or cleared.
func TestDatacenterResizesLoseNoWrites(t *testing.T) {
	long.Test(t)
	commits, reads, dcResizes := 0, 0, 0
	for seed := range uint64(300) {
		w := newDCResizeSimulation(seed, disabledRules{})
		w.checkDrops = true
		if w.run(2000); w.violation != "" {
			t.Fatalf("seed %d, %+v: %s", seed, w.quorums, w.violation)
		}
		commits += w.commits
		reads += w.reads
		for i, e := range w.epochs[1:] {
			own, _ := e.Resized(w.bucketGroup(e))
			if was, _ := w.epochs[i].Resized(w.bucketGroup(w.epochs[i])); !e.Joint() &&
				!maps.Equal(own.Centers, was.Centers) {
				dcResizes++
			}
		}
	}
	t.Logf("%d commits, %d per-datacenter resizes, %d reads", commits, dcResizes, reads)
	if commits < 500 || dcResizes < 100 || reads < 2500 {
		t.Fatalf("%d commits, %d per-datacenter resizes, and %d reads: too few for adequate coverage",
			commits, dcResizes, reads)
	}
}

// TestDatacenterResizeRulesAreNeeded checks that disabling any of the listed rules violates an invariant
// when per-datacenter replica counts change.
func TestDatacenterResizeRulesAreNeeded(t *testing.T) {
	for name, off := range map[string]disabledRules{
		"replicas serve requests for the old group": {serveStaleGroup: true},
		"both layouts' quorums use the old N":       {useOldN: true},
		"commit before streaming completes":         {commitBeforeStreamed: true},
		"one source is enough":                      {streamFromOneSource: true},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(3000) {
				w := newDCResizeSimulation(seed, off)
				if w.run(2000); w.violation != "" {
					t.Logf("seed %d, %+v: %s", seed, w.quorums, w.violation)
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
		"replicas serve requests for the old group": {off: disabledRules{serveStaleGroup: true}},
		"both layouts' quorums use the old N":       {off: disabledRules{useOldN: true}},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(3000) {
				w := newSimulation(seed, resizeQuorums[seed%uint64(len(resizeQuorums))], c.off, 1, 2, 3, 4, 5)
				if w.run(2000); w.violation != "" {
					t.Logf("seed %d, %+v: %s", seed, w.quorums, w.violation)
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
		w := newSimulation(1, Quorums{3, Majority, Majority}, disabledRules{serveStaleStreams: off}, 5)
		w.checkDrops, w.partitionedNode = true, numSimNodes
		members := w.epochs[0].Base.Members()
		layout := func(version uint64, owners ...uint16) *Layout { return newLayout(version, members, 1, 6, owners) }
		w.epochs, w.ownerSets = epochHistory{Genesis(layout(0, 0, 1, 2, 3, 4, 5))}, nil
		w.recordOwnerSets()
		at := func(epoch int, nodes ...int) {
			for _, i := range nodes {
				w.nodes[i].epoch = epoch
			}
		}
		stream := func(by, from int) {
			for k := range numSimRegisters {
				w.streamRegister(by, from, k)
			}
		}
		w.ackedWritesByEpoch[0][0], w.nodes[0].data[0], w.nodes[2].data[0] = 1, 1, 1
		w.epochs.beginRebalance(layout(1, 0, 1, 3, 2, 4, 5))
		w.recordOwnerSets()
		at(1, 0, 1, 2, 3)
		stream(0, 0)
		stream(0, 1)
		stream(1, 1)
		stream(1, 0)
		if blocked := w.epochs.last().MayCommit(w.rebalanceQuorums(w.epochs.last()),
			w.progressFacts(w.epochs.last())); len(blocked) > 0 {
			t.Fatal(blocked)
		}
		w.epochs.endRebalance(true)
		w.recordOwnerSets()
		w.epochs.beginRebalance(layout(3, 0, 1, 3, 2, 4, 5), Resize{Bucket: simBucketID, Made: 3, To: 5})
		w.recordOwnerSets()
		at(2, 3)
		at(3, 0, 1, 2)
		stream(3, 0)
		stream(3, 1)
		w.epochs.endRebalance(false)
		w.recordOwnerSets()
		at(4, 0, 1, 2, 3)
		w.maybeDropRegister(2, 0)
		if (w.violation != "") != off {
			t.Errorf("stale streams allowed: %v, violation: %q", off, w.violation)
		}
	}
}
