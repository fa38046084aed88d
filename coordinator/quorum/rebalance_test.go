package quorum

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/long"
)

// TestJointQuorumsIntersect checks the Put and Get state machines against the consistency guarantee
// instead of a model of their implementation. Writes run before and during a rebalance. Reads run
// during and after it, on the next layout or, after an abort, the old one. With R+W>N, a read must
// return every previously acknowledged write. With 2R>N, it must also return everything that a read
// during the rebalance returned. Owners fail at random, and the next layout's owners stream only
// the data that the commit requires.
func TestJointQuorumsIntersect(t *testing.T) {
	seeds := uint64(20000)
	if !long.Enabled() {
		seeds /= 10
	}
	done := 0
	for seed := range seeds {
		rng := rand.New(rand.NewPCG(seed, 9))
		w := newRebalanceSim(t, rng, seed)
		done += w.simulate()
	}
	if done < int(seeds) {
		t.Fatalf("too little coverage: %d requests succeeded in %d runs", done, seeds)
	}
}

// rebalanceSim simulates one item during a rebalance. Each owner's state is a set of writes, and
// states merge by union.
type rebalanceSim struct {
	t             *testing.T
	rng           *rand.Rand
	seed          uint64
	ownerCounts   jointOwners
	r, w          [2]int       // per owner set
	writesByOwner []ReplicaSet // the set of writes on each owner
	visibleWrites ReplicaSet   // writes that were acknowledged or returned by a read
	numSucceeded  int
	failOneIn     int // one in this many messages fails
}

func newRebalanceSim(t *testing.T, rng *rand.Rand, seed uint64) *rebalanceSim {
	m := jointOwners{both: rng.IntN(4)}
	m.baseOnly, m.nextOnly = max(1-m.both, rng.IntN(6-m.both)), max(1-m.both, rng.IntN(6-m.both))
	w := &rebalanceSim{
		t: t, rng: rng, seed: seed, ownerCounts: m, writesByOwner: make([]ReplicaSet, m.numOwners()),
		failOneIn: 2 + rng.IntN(10),
	}
	for i, ownerSet := range m.jointOwnerSets(0, 0) {
		w.r[i] = ownerSet.N/2 + 1 + rng.IntN(ownerSet.N-ownerSet.N/2)
		w.w[i] = min(ownerSet.N, ownerSet.N-w.r[i]+1+rng.IntN(2))
	}
	return w
}

// simulate runs the simulation and returns the number of successful requests.
func (w *rebalanceSim) simulate() int {
	base, next := w.singleSetPlan(0), w.singleSetPlan(1)
	for write := range 2 {
		w.put(write, w.ownerCounts.jointOwnerSets(w.w[0], 0)[:1])
	}
	for write := 2; write < 5; write++ {
		if w.rng.IntN(2) == 0 {
			w.put(write, w.ownerCounts.jointOwnerSets(w.w[0], w.w[1]))
		}
		if w.rng.IntN(2) == 0 {
			w.get(GetPlan{NumCandidates: w.ownerCounts.numOwners(), NumOwners: w.ownerCounts.numOwners(),
				OwnerSets: w.ownerCounts.jointOwnerSets(w.r[0], w.r[1])})
		}
	}
	if w.rng.IntN(2) == 0 {
		w.get(base)
		return w.numSucceeded
	}
	w.streamRanges()
	w.get(next)
	return w.numSucceeded
}

// singleSetPlan returns a plan that reads only the given owner set. Replicas keep their indexes from the
// joint plan.
func (w *rebalanceSim) singleSetPlan(ownerSet int) GetPlan {
	return GetPlan{NumCandidates: w.ownerCounts.numOwners(), NumOwners: w.ownerCounts.numOwners(),
		OwnerSets: w.ownerCounts.jointOwnerSets(w.r[0], w.r[1])[ownerSet : ownerSet+1]}
}

// streamRanges simulates range streaming: W owners in the next layout each merge the states of N-W+1 owners
// in the old one.
func (w *rebalanceSim) streamRanges() {
	sides := w.ownerCounts.jointOwnerSets(0, 0)
	base, next := w.shuffled(sides[0].Replicas), w.shuffled(sides[1].Replicas)
	for _, owner := range next[:w.w[1]] {
		for _, source := range base[:sides[0].N-w.w[0]+1] {
			w.writesByOwner[owner] |= w.writesByOwner[source]
		}
		w.rng.Shuffle(len(base), func(i, j int) { base[i], base[j] = base[j], base[i] })
	}
}

func (w *rebalanceSim) shuffled(set ReplicaSet) []int {
	var list []int
	for replica := range w.writesByOwner {
		if set.Has(replica) {
			list = append(list, replica)
		}
	}
	w.rng.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	return list
}

// put sends a write to the owner sets until it succeeds or runs out of messages. An unsuccessful
// write may still reach some owners.
func (w *rebalanceSim) put(write int, sides []OwnerSet) {
	up := slices.Repeat([]bool{true}, w.ownerCounts.numOwners())
	for replica := range up {
		up[replica] = slices.ContainsFunc(sides, func(s OwnerSet) bool { return s.Replicas.Has(replica) })
	}
	p := NewPut(PutPlan{N: len(up), OwnerSets: sides, ReplicaUp: up, SelfIndex: slices.Index(up, true), Strict: true})
	sends := p.Start()
	w.rng.Shuffle(len(sends), func(i, j int) { sends[i], sends[j] = sends[j], sends[i] })
	for _, s := range sends {
		switch w.rng.IntN(w.failOneIn) {
		case 0:
			p.MarkFailed(s.Replica)
		case 1: // lost or still in flight
		default:
			w.writesByOwner[s.Replica] = w.writesByOwner[s.Replica].With(write)
			p.Ack(s.Replica)
		}
		if p.Verdict() == PutSucceeded {
			w.visibleWrites = w.visibleWrites.With(write)
			w.numSucceeded++
			return
		}
	}
}

// get runs a read and checks that it returns every write that is guaranteed to be visible.
func (w *rebalanceSim) get(plan GetPlan) {
	g := NewGet(plan)
	todo := g.Start()
	states := make([]ReplicaSet, plan.NumCandidates)
	full := make([]bool, plan.NumCandidates)
	for {
		switch g.Verdict() {
		case ReadFailed:
			return
		case ReadDigestMismatch:
			if !g.WriteBackStarted() {
				todo = append(todo, g.StartWriteBack(digestOf(w.mergedResult(g, states, full)))...)
				continue
			}
		case ReadAgreed, ReadWrittenBack:
			if result := w.mergedResult(g, states, full); w.visibleWrites&^result != 0 {
				w.t.Fatalf("seed %d, owners %v, R %v, W %v: read %b, want at least %b; stored %b",
					w.seed, w.ownerCounts, w.r, w.w, result, w.visibleWrites, w.writesByOwner)
			} else {
				w.visibleWrites |= result
				w.numSucceeded++
			}
			return
		}
		i := w.rng.IntN(len(todo))
		a := todo[i]
		todo = slices.Delete(todo, i, i+1)
		fails := w.rng.IntN(w.failOneIn) == 0
		switch {
		case a.Kind == WriteBack && fails:
			todo = append(todo, g.MarkWriteBackFailed(a.Replica)...)
		case a.Kind == WriteBack:
			w.writesByOwner[a.Replica] |= w.mergedResult(g, states, full)
			todo = append(todo, g.MarkWriteBackAcked(a.Replica)...)
		case fails:
			todo = append(todo, g.MarkReadFailed(a.Replica)...)
		default:
			if a.Kind == ReadFull && g.Verdict() == ReadPending {
				states[a.Replica], full[a.Replica] = w.writesByOwner[a.Replica], true
			}
			todo = append(todo, g.RecordReply(a.Replica, a.Kind == ReadFull, digestOf(w.writesByOwner[a.Replica]))...)
		}
	}
}

// mergedResult merges the states that are part of the result, as the coordinator does.
func (w *rebalanceSim) mergedResult(g *Get, states []ReplicaSet, full []bool) (join ReplicaSet) {
	for replica, ok := range full {
		if ok && (g.WriteBackStarted() || g.IsPartOfResult(replica)) {
			join |= states[replica]
		}
	}
	return join
}

func digestOf(writes ReplicaSet) causal.Digest { return causal.Digest{byte(writes)} }
