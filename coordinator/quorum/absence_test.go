package quorum

import (
	"fmt"
	"slices"
	"testing"
)

func TestGetGoesPastAnIncompleteOwner(t *testing.T) {
	lacks := func(g *Get, place int, full bool) []Action {
		g.Incomplete(place)
		return g.Replied(place, full, nothing)
	}
	start := func() *Get {
		g := startGet(t, 3, 1, 3)
		wantActions(t, "nothing at an incomplete owner", lacks(g, 0, true), Action{ReadFull, 1})
		return g
	}
	g := start()
	g.Replied(1, true, old)
	wantGet(t, g, Agreed, Count{Required: 1, Received: 2, Live: 3}, 0)

	g = start()
	lacks(g, 1, true)
	wantGet(t, g, Agreed, Count{Required: 1, Received: 2, Live: 3})

	g = startGet(t, 3, 1, 3)
	g.Incomplete(0)
	wantActions(t, "an item at an incomplete owner", g.Replied(0, true, old))
	wantGet(t, g, Agreed, Count{Required: 1, Received: 1, Live: 3})

	g = startGet(t, 3, 2, 3)
	lacks(g, 0, true)
	wantActions(t, "nothing at a majority", lacks(g, 1, false))
	wantGet(t, g, Agreed, Count{Required: 2, Received: 2, Live: 3})
}

// TestIncompleteOwnersExhaustive walks through all orders of answers, failures and lateness. Some owners are incomplete and hold nothing, and the
// others hold the item. The get finds it unless the incomplete owners that answer are a majority, or all others fail. It always comes to a verdict,
// and is lost only if too few owners answer.
func TestIncompleteOwnersExhaustive(t *testing.T) {
	for n := 1; n <= 5; n++ {
		for r := 1; r <= n; r++ {
			for incomplete := range Places(1) << n {
				g := NewGet(GetPlan{N: n, R: r, Candidates: n, Owners: n})
				g.Start()
				walkIncomplete(t, g, incomplete, fmt.Sprintf("N=%d, R=%d, incomplete %b:", n, r, incomplete), map[[5]getPlace]bool{})
			}
		}
	}
}

func walkIncomplete(t *testing.T, g *Get, incomplete Places, story string, seen map[[5]getPlace]bool) {
	var key [5]getPlace
	if copy(key[:], g.places); seen[key] {
		return
	}
	seen[key] = true
	empty, failed, holders := 0, 0, 0
	for place, p := range g.places {
		switch {
		case p.out:
			failed++
		case !incomplete.Has(place):
			holders++
		case p.answered:
			empty++
		}
	}
	switch verdict, n := g.Verdict(), g.plan.N; {
	case verdict == Agreed && g.result == nothing && empty <= n/2 && holders > 0:
		t.Fatalf("%s no item is found, though %d owners that hold it have not failed", story, holders)
	case verdict == ReadLost && n-failed >= g.plan.R:
		t.Fatalf("%s the read is lost, though only %d owners have failed", story, failed)
	case verdict != ReadPending:
		return
	case !g.any(func(p *getPlace) bool { return p.reading }):
		t.Fatalf("%s the read waits for nothing", story)
	}
	for place, p := range g.places {
		if !p.reading {
			continue
		}
		then := func(what string, report func(*Get)) {
			next := *g
			next.places = slices.Clone(g.places)
			report(&next)
			walkIncomplete(t, &next, incomplete, fmt.Sprint(story, " ", place, " ", what), seen)
		}
		then("fails", func(g *Get) { g.Fail(place) })
		then("is late", func(g *Get) { g.Slow(place) })
		then("answers", func(g *Get) {
			held := old
			if incomplete.Has(place) {
				held = nothing
				g.Incomplete(place)
			}
			g.Replied(place, p.kind == ReadFull, held)
		})
	}
}
