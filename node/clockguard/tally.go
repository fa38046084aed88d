package clockguard

import "time"

// reading is a comparison of a peer's wall clock with the local one.
type reading struct {
	ahead    time.Duration // how far the peer's clock is ahead
	suspect  bool          // the peer has evidence that its own clock is wrong
	rejected bool          // ahead refers to the peer's hybrid clock, which is too far ahead to accept
	round    uint64        // see SkewTracker.Confirm
	// refutesJump is set if the clocks differed while the local one had an unconfirmed jump.
	refutesJump bool
}

// tally counts the peers whose clocks agree and disagree with the local clock.
type tally struct {
	maxOffset time.Duration
	agree     int
	disagree  int
	// abstain counts the peers that disagree but suspect their own clocks. If they counted against a
	// node that has no such evidence, a backward jump of half the nodes would stop both halves.
	abstain int
	// lowest and highest are the extreme offsets of the peers counted in disagree.
	lowest, highest time.Duration
	// example is the offset of a peer that disagrees or, if none does, of one that abstains.
	example time.Duration
}

func (t *tally) add(r reading) {
	switch {
	case r.ahead.Abs() <= t.maxOffset:
		t.agree++
	case r.suspect:
		t.abstain++
		if t.disagree == 0 {
			t.example = r.ahead
		}
	default:
		if t.disagree == 0 {
			t.lowest = r.ahead
			t.highest = r.ahead
		}
		t.disagree++
		t.lowest = min(t.lowest, r.ahead)
		t.highest = max(t.highest, r.ahead)
		t.example = r.ahead
	}
}

// differing returns the number of peers whose clocks differ from the local one.
func (t *tally) differing() int { return t.disagree + t.abstain }

// confirms reports whether a strict majority of the live members agrees with the local clock. The
// local node agrees with itself.
func (t *tally) confirms(livePeers int) bool {
	return 2*(t.agree+1) > max(livePeers, t.agree+t.differing())+1
}

// mustStop reports whether the local node must stop serving. jumped is true if its clock has made an
// unconfirmed jump, in which case it loses a tie. In any other tie between two sides, the side that is
// ahead stops, because future timestamps outlast the correction of the clock.
func (t *tally) mustStop(jumped bool) bool {
	support := t.agree + 1
	if jumped {
		return t.differing() >= support
	}
	if t.disagree != support {
		return t.disagree > support
	}
	othersAgree := t.highest-t.lowest <= t.maxOffset
	return othersAgree && t.highest < 0
}
