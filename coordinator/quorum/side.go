package quorum

import "math/bits"

// Side is one of several owner sets of which a request needs a quorum each: those of two layouts while a partition moves, those
// of each datacenter that its level speaks of. An answer counts on every side that its place is of.
type Side struct {
	// N is the number of replicas on this side.
	N int
	// Need is the number of places that must answer: the side's W for a put, its R for a get.
	Need int
	// Hold is the number of places that must hold what a get joins. 0: N-Need+1, or one where Need is one.
	Hold int
	// Places are those that count here: for a put its owners, for a get those candidates that are
	// owners of it or stand in for one.
	Places Places
}

// hold is the number of places that must hold a join.
func (s *Side) hold() int {
	switch {
	case s.Hold > 0:
		return s.Hold
	case s.Need > 1:
		return s.N - s.Need + 1
	}
	return 1
}

// Places is a set of places. It has room for the guardians of two layouts, of at most 14 each.
type Places uint64

// With returns the set with one more place, which is not negative.
func (p Places) With(place int) Places { return p | 1<<place }

// Has tells whether the place, which is not negative, is in the set.
func (p Places) Has(place int) bool { return p>>place&1 == 1 }

// first is the set of the first n places.
func first(n int) Places { return 1<<max(0, n) - 1 }

// MaxSides is the largest number of sides: two layouts, and in each seven owners in as many datacenters.
const MaxSides = 14

// tally is a number for each side.
type tally [MaxSides]int8

func (t tally) plus(u tally) tally {
	for i := range u {
		t[i] += u[i]
	}
	return t
}

// some is a set of sides, a bit for each.
type some uint16

// sides are those that a machine decides for, one at least.
type sides []Side

// newSides takes those of the plan, or the only one if it has none.
func newSides(plan []Side, only Side) sides {
	if len(plan) > 0 {
		return plan
	}
	return sides{only}
}

// add counts a place on the sides that it is of.
func (s sides) add(t *tally, place int) {
	for i := range s {
		if s[i].Places.Has(place) {
			t[i]++
		}
	}
}

// at are the sides that a place is of.
func (s sides) at(place int) (set some) {
	for i := range s {
		if s[i].Places.Has(place) {
			set |= 1 << i
		}
	}
	return set
}

// needs is what each side needs.
func (s sides) needs() (need tally) {
	for i := range s {
		need[i] = int8(s[i].Need)
	}
	return need
}

// short are the sides that have less than they need.
func (s sides) short(have, need tally) (set some) {
	for i := range s {
		if have[i] < need[i] {
			set |= 1 << i
		}
	}
	return set
}

// enough tells whether each side has as many as it needs.
func (s sides) enough(have tally) bool { return s.short(have, s.needs()) == 0 }

// helps is the number of the sides in the set that a place is of.
func (s sides) helps(set some, place int) int { return bits.OnesCount16(uint16(set & s.at(place))) }

// farthest is the side that is farthest from what it needs, and its count: one that can't reach it any more before one that can,
// then the one that lacks more, then the first.
func (s sides) farthest(count func(side int) Count) (side int, worst Count) {
	worst = count(0)
	for i := 1; i < len(s); i++ {
		other := count(i)
		lost, otherLost := worst.Live < worst.Required, other.Live < other.Required
		if lost != otherLost && otherLost || lost == otherLost && other.missing() > worst.missing() {
			side, worst = i, other
		}
	}
	return side, worst
}

func (c Count) missing() int { return c.Required - c.Received }
