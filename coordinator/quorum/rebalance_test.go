package quorum

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/starling-db/starling/causal"
)

// TestJointQuorumsIntersect checks the Put and Get state machines against the consistency guarantee
// instead of a model of their implementation. Writes run before and during a rebalance. Reads run
// during and after it, on the next layout or, after an abort, the old one. With R+W>N, a read must
// return every previously acknowledged write. With 2R>N, it must also return everything that a read
// during the rebalance returned. Owners fail at random, and the next layout's owners stream only
// the data that the commit requires.
func TestJointQuorumsIntersect(t *testing.T) {
	seeds := uint64(20000)
	if testing.Short() {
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
	t        *testing.T
	rng      *rand.Rand
	seed     uint64
	move     jointOwners
	r, w     [2]int       // per owner set
	holds    []ReplicaSet // the set of writes on each owner
	promised ReplicaSet   // writes that were acknowledged or returned by a read
	done     int
	failing  int // one in this many messages fails
}

func newRebalanceSim(t *testing.T, rng *rand.Rand, seed uint64) *rebalanceSim {
	m := jointOwners{both: rng.IntN(4)}
	m.base, m.next = max(1-m.both, rng.IntN(6-m.both)), max(1-m.both, rng.IntN(6-m.both))
	w := &rebalanceSim{t: t, rng: rng, seed: seed, move: m, holds: make([]ReplicaSet, m.owners()), failing: 2 + rng.IntN(10)}
	for i, side := range m.jointOwnerSets(0, 0) {
		w.r[i] = side.N/2 + 1 + rng.IntN(side.N-side.N/2)
		w.w[i] = min(side.N, side.N-w.r[i]+1+rng.IntN(2))
	}
	return w
}

// simulate runs the simulation and returns the number of successful requests.
func (w *rebalanceSim) simulate() int {
	base, next := w.singleSetPlan(0), w.singleSetPlan(1)
	for write := range 2 {
		w.put(write, w.move.jointOwnerSets(w.w[0], 0)[:1])
	}
	for write := 2; write < 5; write++ {
		if w.rng.IntN(2) == 0 {
			w.put(write, w.move.jointOwnerSets(w.w[0], w.w[1]))
		}
		if w.rng.IntN(2) == 0 {
			w.get(GetPlan{NumCandidates: w.move.owners(), NumOwners: w.move.owners(),
				OwnerSets: w.move.jointOwnerSets(w.r[0], w.r[1])})
		}
	}
	if w.rng.IntN(2) == 0 {
		w.get(base)
		return w.done
	}
	w.streamRanges()
	w.get(next)
	return w.done
}

// singleSetPlan returns a plan that reads only the given owner set. Replicas keep their indexes from the
// joint plan.
func (w *rebalanceSim) singleSetPlan(side int) GetPlan {
	return GetPlan{NumCandidates: w.move.owners(), NumOwners: w.move.owners(),
		OwnerSets: w.move.jointOwnerSets(w.r[0], w.r[1])[side : side+1]}
}

// streamRanges simulates range streaming: W owners in the next layout each merge the states of N-W+1 owners
// in the old one.
func (w *rebalanceSim) streamRanges() {
	sides := w.move.jointOwnerSets(0, 0)
	base, next := w.shuffled(sides[0].Replicas), w.shuffled(sides[1].Replicas)
	for _, owner := range next[:w.w[1]] {
		for _, source := range base[:sides[0].N-w.w[0]+1] {
			w.holds[owner] |= w.holds[source]
		}
		w.rng.Shuffle(len(base), func(i, j int) { base[i], base[j] = base[j], base[i] })
	}
}

func (w *rebalanceSim) shuffled(set ReplicaSet) []int {
	var list []int
	for place := range w.holds {
		if set.Has(place) {
			list = append(list, place)
		}
	}
	w.rng.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	return list
}

// put sends a write to the owner sets until it succeeds or runs out of messages. An unsuccessful
// write may still reach some owners.
func (w *rebalanceSim) put(write int, sides []OwnerSet) {
	up := slices.Repeat([]bool{true}, w.move.owners())
	for place := range up {
		up[place] = slices.ContainsFunc(sides, func(s OwnerSet) bool { return s.Replicas.Has(place) })
	}
	p := NewPut(PutPlan{N: len(up), OwnerSets: sides, Up: up, Self: slices.Index(up, true), Strict: true})
	sends := p.Start()
	w.rng.Shuffle(len(sends), func(i, j int) { sends[i], sends[j] = sends[j], sends[i] })
	for _, s := range sends {
		switch w.rng.IntN(w.failing) {
		case 0:
			p.MarkFailed(s.Replica)
		case 1: // lost or still in flight
		default:
			w.holds[s.Replica] = w.holds[s.Replica].With(write)
			p.Ack(s.Replica)
		}
		if p.Verdict() == PutSucceeded {
			w.promised = w.promised.With(write)
			w.done++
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
		case Conflict:
			if !g.WriteBackStarted() {
				todo = append(todo, g.StartWriteBack(digestOf(w.result(g, states, full)))...)
				continue
			}
		case Agreed, WrittenBack:
			if result := w.result(g, states, full); w.promised&^result != 0 {
				w.t.Fatalf("seed %d, owners %v, R %v, W %v: read %b, want at least %b; stored %b", w.seed, w.move, w.r, w.w, result, w.promised, w.holds)
			} else {
				w.promised |= result
				w.done++
			}
			return
		}
		i := w.rng.IntN(len(todo))
		a := todo[i]
		todo = slices.Delete(todo, i, i+1)
		fails := w.rng.IntN(w.failing) == 0
		switch {
		case a.Kind == WriteBack && fails:
			todo = append(todo, g.MarkWriteBackFailed(a.Replica)...)
		case a.Kind == WriteBack:
			w.holds[a.Replica] |= w.result(g, states, full)
			todo = append(todo, g.MarkWriteBackAcked(a.Replica)...)
		case fails:
			todo = append(todo, g.MarkReadFailed(a.Replica)...)
		default:
			if a.Kind == ReadFull && g.Verdict() == ReadPending {
				states[a.Replica], full[a.Replica] = w.holds[a.Replica], true
			}
			todo = append(todo, g.RecordReply(a.Replica, a.Kind == ReadFull, digestOf(w.holds[a.Replica]))...)
		}
	}
}

// result merges the states that are part of the result, as the coordinator does.
func (w *rebalanceSim) result(g *Get, states []ReplicaSet, full []bool) (join ReplicaSet) {
	for place, ok := range full {
		if ok && (g.WriteBackStarted() || g.IsPartOfResult(place)) {
			join |= states[place]
		}
	}
	return join
}

func digestOf(writes ReplicaSet) causal.Digest { return causal.Digest{byte(writes)} }
