package quorum

import (
	"fmt"
	"math/bits"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/starling-db/starling/test/long"
)

// jointOwners describes the two owner sets of a rebalance by the number of owners in both layouts, only in
// the base layout, and only in the next one. Replicas are indexed in that order.
type jointOwners struct{ both, baseOnly, nextOnly int }

func (m jointOwners) numOwners() int { return m.both + m.baseOnly + m.nextOnly }

// jointOwnerSets returns the base and next owner sets with the given quorum sizes.
func (m jointOwners) jointOwnerSets(needBase, needNext int) []OwnerSet {
	both := firstNReplicas(m.both)
	base := firstNReplicas(m.both + m.baseOnly)
	return []OwnerSet{
		{N: m.both + m.baseOnly, QuorumSize: needBase, Replicas: base},
		{N: m.both + m.nextOnly, QuorumSize: needNext, Replicas: both | firstNReplicas(m.numOwners())&^base},
	}
}

func (m jointOwners) String() string { return fmt.Sprintf("%d-%d-%d", m.both, m.baseOnly, m.nextOnly) }

// TestPutJointExhaustive is TestPutExhaustive for two owner sets that are disjoint, overlapping,
// equal or of different sizes. It covers every W per set and every set of down owners, sloppy and
// strict. Expectations are derived from the owners that have acknowledged.
func TestPutJointExhaustive(t *testing.T) {
	rebalances := []struct {
		jointOwners
		fallbacks int
	}{
		{jointOwners{1, 0, 0}, 1}, {jointOwners{0, 1, 1}, 2}, {jointOwners{1, 0, 1}, 2}, {jointOwners{1, 1, 0}, 2}, {jointOwners{2, 0, 0}, 1},
		{jointOwners{1, 1, 1}, 2}, {jointOwners{0, 2, 2}, 1}, {jointOwners{2, 0, 1}, 1}, {jointOwners{2, 1, 1}, 1}, {jointOwners{1, 0, 2}, 1},
	}
	switch {
	case *exhaustive:
		rebalances = append(rebalances, []struct {
			jointOwners
			fallbacks int
		}{{jointOwners{1, 1, 1}, 3}, {jointOwners{0, 2, 2}, 3}, {jointOwners{2, 1, 1}, 3}, {jointOwners{1, 2, 2}, 2}, {jointOwners{0, 3, 3}, 1}}...)
	case !long.Enabled():
		rebalances = rebalances[:8]
		for i := range rebalances {
			rebalances[i].fallbacks = 1
		}
	}
	for _, m := range rebalances {
		t.Run(fmt.Sprintf("%v+%d", m.jointOwners, m.fallbacks), func(t *testing.T) {
			t.Parallel()
			plans, states := 0, 0
			for fallbacks := range m.fallbacks + 1 {
				for mask := range 1 << (m.numOwners() + fallbacks) {
					for _, plan := range m.putPlans(fallbacks, mask) {
						states += explorePut(t, plan)
						plans++
					}
				}
			}
			t.Logf("%d plans, %d states", plans, states)
		})
	}
}

// putPlans returns all plans in which exactly the replicas in mask are up. They include one
// unsatisfiable W for the base set.
func (m jointOwners) putPlans(fallbacks, mask int) []PutPlan {
	up := make([]bool, m.numOwners()+fallbacks)
	for i := range up {
		up[i] = mask>>i&1 == 1
	}
	var plans []PutPlan
	for self := range up {
		if !up[self] {
			continue
		}
		for base := 1; base <= m.both+m.baseOnly+1; base++ {
			for next := 1; next <= m.both+m.nextOnly; next++ {
				for _, strict := range []bool{false, true} {
					plans = append(plans, PutPlan{
						N: m.numOwners(), OwnerSets: m.jointOwnerSets(base, next),
						ReplicaUp: up, SelfIndex: self, Strict: strict,
					})
				}
			}
		}
	}
	return plans
}

// specJoint models a put to two owner sets. It succeeds once each set has W acknowledgments, and
// fails once either set cannot reach W.
func (h putModel) specJoint() (Count, PutVerdict, []int) {
	base, _ := h.specSetProgress(h.plan.OwnerSets[0].QuorumSize, h.plan.OwnerSets[0].Replicas)
	next, _ := h.specSetProgress(h.plan.OwnerSets[1].QuorumSize, h.plan.OwnerSets[1].Replicas)
	_, hintTargets := h.specSetProgress(0, firstNReplicas(h.plan.N))
	verdict := PutPending
	if base.Received >= base.Required && next.Received >= next.Required {
		verdict = PutSucceeded
	} else if base.Live < base.Required || next.Live < next.Required {
		verdict = PutFailed
	}
	return specWorstCount(base, next), verdict, hintTargets
}

// specWorstCount returns the worse of two counts. A set that cannot reach its quorum is worst,
// followed by the set that is missing more replies.
func specWorstCount(base, next Count) Count {
	rank := func(c Count) int {
		r := c.Required - c.Received
		if c.Live < c.Required {
			r += 1000
		}
		return r
	}
	if rank(next) > rank(base) {
		return next
	}
	return base
}

// specJointShouldReject models ShouldReject for two owner sets. It searches all assignments of fallbacks
// to down owners for one that lets each set reach its W.
func specJointShouldReject(p PutPlan) (Count, bool) {
	var down, up ReplicaSet
	spares := 0
	for i, isUp := range p.ReplicaUp {
		switch {
		case i < p.N && isUp:
			up = up.With(i)
		case i < p.N:
			down = down.With(i)
		case isUp && !p.Strict:
			spares++
		}
	}
	canReachQuorum := false
	served := min(spares, bits.OnesCount64(uint64(down)))
	for set := range ReplicaSet(1) << p.N {
		if set&^down == 0 && bits.OnesCount64(uint64(set)) == served {
			canReachQuorum = canReachQuorum || hasQuorumInEachSet(p.OwnerSets, up|set)
		}
	}
	idle := p.SelfIndex >= p.N && served == 0
	count := NewPut(p).WorstSetProgress() // verified separately against specJoint
	return count, !canReachQuorum || idle
}

// hasQuorumInEachSet reports whether set contains a quorum of every owner set.
func hasQuorumInEachSet(sides []OwnerSet, set ReplicaSet) bool {
	return !slices.ContainsFunc(sides, func(s OwnerSet) bool { return bits.OnesCount64(uint64(set&s.Replicas)) < s.QuorumSize })
}

// checkJointStart checks that the initial sends go to all live owners and to as many fallbacks as
// possible, each for a different down owner.
func checkJointStart(t *testing.T, plan PutPlan, sends []Send) {
	t.Helper()
	var served, used ReplicaSet
	up, spares := 0, 0
	for i, isUp := range plan.ReplicaUp {
		if isUp && i < plan.N {
			up++
		} else if isUp && !plan.Strict {
			spares++
		}
	}
	for _, s := range sends {
		valid := plan.ReplicaUp[s.Replica] && !used.Has(s.Replica) && s.Owner < plan.N && !served.Has(s.Owner)
		if s.Replica < plan.N {
			valid = valid && s.Owner == s.Replica
		} else {
			valid = valid && !plan.Strict && !plan.ReplicaUp[s.Owner]
		}
		if !valid {
			t.Fatalf("%+v: start %v: %+v", plan, sends, s)
		}
		used, served = used.With(s.Replica), served.With(s.Owner)
	}
	if want := up + min(spares, plan.N-up); len(sends) != want {
		t.Fatalf("%+v: start %v, want %d", plan, sends, want)
	}
}

// TestPutJointRandom checks larger owner sets with random event sequences.
func TestPutJointRandom(t *testing.T) {
	rng := rand.New(rand.NewPCG(7, 7))
	succeeded := 0
	for range 3000 {
		m := jointOwners{both: rng.IntN(6)}
		m.baseOnly, m.nextOnly = 5-m.both, rng.IntN(6-m.both)
		if m.both+m.nextOnly == 0 {
			continue
		}
		plan := PutPlan{N: m.numOwners(), Strict: rng.IntN(3) == 0, ReplicaUp: make([]bool, m.numOwners()+rng.IntN(6))}
		plan.OwnerSets = m.jointOwnerSets(1+rng.IntN(m.both+m.baseOnly), 1+rng.IntN(m.both+m.nextOnly))
		for i := range plan.ReplicaUp {
			plan.ReplicaUp[i] = rng.IntN(5) > 0
		}
		plan.ReplicaUp[0] = true
		if _, refused := plan.ShouldReject(); refused != secondResult(specShouldReject(plan)) {
			t.Fatalf("%+v: refused %v", plan, refused)
		} else if refused {
			continue
		}
		if runRandomPut(t, rng, plan) == PutSucceeded {
			succeeded++
		}
	}
	if succeeded < 500 {
		t.Fatalf("too little coverage: %d puts succeeded", succeeded)
	}
}

func secondResult[A, B any](_ A, b B) B { return b }

// runRandomPut runs one random event sequence to completion, checking each step against the model.
func runRandomPut(t *testing.T, rng *rand.Rand, plan PutPlan) PutVerdict {
	t.Helper()
	p := NewPut(plan)
	checkJointStart(t, plan, p.Start())
	h := putModel{plan: plan}.withEvent(putEvent{kind: eventStart}, p.Start())
	for {
		var events []putEvent
		for replica := range plan.ReplicaUp {
			if !h.isInFlight(replica) {
				continue
			}
			events = append(events, putEvent{kind: eventAck, replica: replica},
				putEvent{kind: eventFail, replica: replica})
			if !h.hasEvent(eventSlow, replica) {
				events = append(events, putEvent{kind: eventSlow, replica: replica})
			}
		}
		count, verdict, hintTargets := h.specOutcome()
		if p.WorstSetProgress() != count || p.Verdict() != verdict || !slices.Equal(p.HintTargets(), hintTargets) {
			t.Fatalf("%v: %+v %v hints %v, want %+v %v hints %v", h, p.WorstSetProgress(), p.Verdict(),
				p.HintTargets(), count, verdict, hintTargets)
		}
		if len(events) == 0 {
			return verdict
		}
		ev := events[rng.IntN(len(events))]
		sends := applyPutEvent(p, ev)
		if want := h.specSends(ev); !slices.Equal(sends, want) {
			t.Fatalf("%v: %v %d sends %v, want %v", h, ev.kind, ev.replica, sends, want)
		}
		h = h.withEvent(ev, sends)
	}
}

// TestFallbackGoesToUnsatisfiedSet checks that the only fallback replaces a down owner in the set
// that lacks a quorum, although the first down owner is in the other set.
func TestFallbackGoesToUnsatisfiedSet(t *testing.T) {
	m := jointOwners{both: 1, baseOnly: 2, nextOnly: 2} // both: 0; base: 1, 2; next: 3, 4; fallback: 5
	plan := PutPlan{N: 5, OwnerSets: m.jointOwnerSets(2, 2), ReplicaUp: []bool{true, false, true, false, false, true}}
	p := NewPut(plan)
	requireSends(t, "start", p.Start(), Send{0, 0}, Send{2, 2}, Send{5, 3})
	p.Ack(0)
	p.Ack(2)
	requirePutState(t, p, PutPending, Count{Required: 2, Received: 1, Live: 2}, 1, 3, 4)
	p.Ack(5)
	requirePutState(t, p, PutSucceeded, Count{Required: 2, Received: 2, Live: 2}, 1, 4)
}
