package quorum

import "github.com/starling-db/starling/causal"

// nothing is the digest of a state without versions.
var nothing causal.Digest

// Incomplete reports, before Replied, that the place is an owner that still fetches its data. It may lack any item, however old.
func (g *Get) Incomplete(place int) {
	if p := g.at(place); p != nil {
		p.incomplete = true
	}
}

// Unattested tells whether R have answered, and there is no result all the same, as they hold nothing
// and their word is not enough.
func (g *Get) Unattested() bool { return g.hollow() && g.verdict != Agreed }

// hollow tells whether R have answered and hold nothing, and their word is not enough.
func (g *Get) hollow() bool {
	if g.any(func(p *getPlace) bool { return p.votes() && p.digest != nothing }) {
		return false
	}
	return g.sides.enough(g.tally((*getPlace).votes)) && !g.attested(nothing)
}

// attested tells whether a result may stand on those who gave it: a state on anybody, nothing on the
// owners of each side. An owner to be may not have pulled yet what those before it hold, and one that
// is left may not have heard that the move is over: neither can speak for the other.
func (g *Get) attested(d causal.Digest) bool {
	if d != nothing {
		return true
	}
	for i := range g.sides {
		if !g.absentOn(&g.sides[i]) {
			return false
		}
	}
	return true
}

// absentOn tells whether the owners of a side say that there is nothing. One complete owner is enough. Incomplete owners are enough if they are
// a majority, or if all other owners have failed: there may be no complete owner at all, and a read must not fail for that.
func (g *Get) absentOn(side *Side) bool {
	incomplete, others := 0, 0
	for i := range g.places[:min(g.plan.Owners, len(g.places))] {
		switch p := &g.places[i]; {
		case !side.Places.Has(i) || p.out:
		case !p.answered || p.digest != nothing:
			others++
		case p.incomplete:
			incomplete++
		default:
			return true
		}
	}
	return incomplete > side.N/2 || incomplete > 0 && others == 0
}
