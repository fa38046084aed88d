package quorum

import (
	"fmt"
	"slices"
	"testing"

	"github.com/starling-db/starling/causal"
)

func TestGetGoesPastAnIncompleteOwner(t *testing.T) {
	lacks := func(g *Get, place int, full bool) []Action {
		g.MarkStillStreaming(place)
		return g.RecordReply(place, full, emptyDigest)
	}
	start := func() *Get {
		g := startGet(t, 3, 1, 3)
		wantActions(t, "nothing at an incomplete owner", lacks(g, 0, true), Action{ReadFull, 1})
		return g
	}
	g := start()
	g.RecordReply(1, true, old)
	wantGet(t, g, Agreed, Count{Required: 1, Received: 2, Live: 3}, 0)

	g = start()
	lacks(g, 1, true)
	wantGet(t, g, Agreed, Count{Required: 1, Received: 2, Live: 3})

	g = startGet(t, 3, 1, 3)
	g.MarkStillStreaming(0)
	wantActions(t, "an item at an incomplete owner", g.RecordReply(0, true, old))
	wantGet(t, g, Agreed, Count{Required: 1, Received: 1, Live: 3})

	g = startGet(t, 3, 2, 3)
	lacks(g, 0, true)
	wantActions(t, "nothing at a majority", lacks(g, 1, false))
	wantGet(t, g, Agreed, Count{Required: 2, Received: 2, Live: 3})
}

// TestIncompleteOwnersExhaustive checks reads while some owners are incomplete (still streaming
// their ranges). It explores all orders of answers, failures and timeouts: with one owner set, with
// fallbacks, during a rebalance, and with owners in another datacenter. Incomplete owners and
// fallbacks are empty. The other owners hold the item if it exists.
func TestIncompleteOwnersExhaustive(t *testing.T) {
	plans := []GetPlan{
		{N: 3, R: 1, NumCandidates: 4, NumOwners: 2},
		{N: 3, R: 2, NumCandidates: 4, NumOwners: 2},
		{NumCandidates: 4, NumOwners: 4, OwnerSets: []OwnerSet{{N: 3, QuorumSize: 1, Replicas: 0b0111},
			{N: 3, QuorumSize: 1, Replicas: 0b1110}}},
		{NumCandidates: 4, NumOwners: 4, OwnerSets: []OwnerSet{{N: 3, QuorumSize: 2, Replicas: 0b0111},
			{N: 3, QuorumSize: 2, Replicas: 0b1110}}},
		{NumCandidates: 4, NumOwners: 4, OwnerSets: []OwnerSet{{N: 2, QuorumSize: 1, Replicas: 0b1001}}},
	}
	for n := 1; n <= 4; n++ {
		for r := 1; r <= n; r++ {
			plans = append(plans, GetPlan{N: n, R: r, NumCandidates: n, NumOwners: n})
		}
	}
	for _, plan := range plans {
		for incomplete := range ReplicaSet(1) << plan.NumOwners {
			for _, held := range []causal.Digest{old, emptyDigest} {
				g := NewGet(plan)
				g.Start()
				w := incompleteWalk{t, incomplete, held, map[[4]getReplica]bool{}}
				w.visit(g, fmt.Sprintf("%+v, incomplete %b, held %v:", plan, incomplete, held))
			}
		}
	}
}

type incompleteWalk struct {
	t          *testing.T
	incomplete ReplicaSet
	held       causal.Digest // the digest held by complete owners
	seen       map[[4]getReplica]bool
}

func (w incompleteWalk) visit(g *Get, story string) {
	var key [4]getReplica
	if copy(key[:], g.replicas); w.seen[key] {
		return
	}
	w.seen[key] = true
	if wrong := w.violatedInvariant(g); wrong != "" {
		w.t.Fatal(story, " ", wrong)
	}
	for place, p := range g.replicas {
		if !p.reading || g.Verdict() != ReadPending {
			continue
		}
		then := func(what string, report func(*Get)) {
			next := *g
			next.replicas = slices.Clone(g.replicas)
			report(&next)
			w.visit(&next, fmt.Sprint(story, " ", place, " ", what))
		}
		then("fails", func(g *Get) { g.MarkReadFailed(place) })
		then("is late", func(g *Get) { g.MarkSlow(place) })
		then("answers", func(g *Get) {
			held := w.held
			if w.incomplete.Has(place) {
				g.MarkStillStreaming(place)
			}
			if w.incomplete.Has(place) || place >= g.plan.NumOwners {
				held = emptyDigest
			}
			g.RecordReply(place, p.lastReadKind == ReadFull, held)
		})
	}
}

// violatedInvariant describes any violated invariant. A get may miss the item only if, in each set, a majority
// of the owners lack it or all holders have failed. It may fail only if some set has too few
// replicas left, or no owner.
func (w incompleteWalk) violatedInvariant(g *Get) string {
	mayMiss, mayLose := true, false
	for _, side := range g.sets {
		var left, owners, holders, lacking int
		for place, p := range g.replicas {
			if !side.Replicas.Has(place) || p.failed {
				continue
			}
			if left++; place >= g.plan.NumOwners {
				continue
			}
			if owners++; !w.incomplete.Has(place) {
				holders++
			} else if p.answered {
				lacking++
			}
		}
		mayMiss = mayMiss && (lacking > side.N/2 || holders == 0)
		mayLose = mayLose || left < side.QuorumSize || owners == 0
	}
	switch verdict := g.Verdict(); {
	case verdict == Agreed && g.resultDigest != w.held && !mayMiss:
		return "the item is missed"
	case verdict == ReadFailed && !mayLose:
		return "the read failed needlessly"
	case verdict == ReadPending && !g.anyReplica(func(p *getReplica) bool { return p.reading }):
		return "the read is pending with no request in flight"
	}
	return ""
}
