package quorum

import (
	"fmt"
	"slices"
	"testing"

	"github.com/starling-db/starling/causal"
)

func TestIncompleteOwnerCannotConfirmAbsence(t *testing.T) {
	replyEmpty := func(g *Get, replica int, full bool) []Action {
		g.MarkStillStreaming(replica)
		return g.RecordReply(replica, full, emptyDigest)
	}
	start := func() *Get {
		g := startGet(t, 3, 1, 3)
		requireActions(t, "nothing at an incomplete owner", replyEmpty(g, 0, true), Action{ReadFull, 1})
		return g
	}
	g := start()
	g.RecordReply(1, true, oldDigest)
	requireGetState(t, g, ReadAgreed, Count{Required: 1, Received: 2, Live: 3}, 0)

	g = start()
	replyEmpty(g, 1, true)
	requireGetState(t, g, ReadAgreed, Count{Required: 1, Received: 2, Live: 3})

	g = startGet(t, 3, 1, 3)
	g.MarkStillStreaming(0)
	requireActions(t, "an item at an incomplete owner", g.RecordReply(0, true, oldDigest))
	requireGetState(t, g, ReadAgreed, Count{Required: 1, Received: 1, Live: 3})

	g = startGet(t, 3, 2, 3)
	replyEmpty(g, 0, true)
	requireActions(t, "nothing at a majority", replyEmpty(g, 1, false))
	requireGetState(t, g, ReadAgreed, Count{Required: 2, Received: 2, Live: 3})
}

// TestReadFindsItemWhileOwnersStillStream checks reads while some owners are incomplete (still streaming
// their ranges). It explores all orders of answers, failures and timeouts: with one owner set, with
// fallbacks, during a rebalance, and with owners in another datacenter. Incomplete owners and
// fallbacks are empty, or hold a part of a composite item. The other owners hold the item if it
// exists.
func TestReadFindsItemWhileOwnersStillStream(t *testing.T) {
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
			for _, held := range []causal.Digest{oldDigest, emptyDigest} {
				for _, plan.Composite = range []bool{false, true} {
					g := NewGet(plan)
					g.Start()
					w := incompleteOwnerExplorer{t, incomplete, held, map[[4]replicaRead]bool{}}
					w.visit(g, fmt.Sprintf("%+v, incomplete %b, held %v:", plan, incomplete, held))
				}
			}
		}
	}
}

type incompleteOwnerExplorer struct {
	t          *testing.T
	incomplete ReplicaSet
	itemDigest causal.Digest // the digest held by complete owners
	seen       map[[4]replicaRead]bool
}

func (w incompleteOwnerExplorer) visit(g *Get, trace string) {
	var key [4]replicaRead
	if copy(key[:], g.replicas); w.seen[key] {
		return
	}
	w.seen[key] = true
	if violation := w.violatedInvariant(g); violation != "" {
		w.t.Fatal(trace, " ", violation)
	}
	for replica, p := range g.replicas {
		if !p.readInFlight || g.Verdict() != ReadPending {
			continue
		}
		explore := func(what string, report func(*Get)) {
			next := *g
			next.replicas = slices.Clone(g.replicas)
			report(&next)
			w.visit(&next, fmt.Sprint(trace, " ", replica, " ", what))
		}
		explore("fails", func(g *Get) { g.MarkReadFailed(replica) })
		explore("is late", func(g *Get) { g.MarkSlow(replica) })
		explore("answers", func(g *Get) {
			held := w.itemDigest
			if w.incomplete.Has(replica) {
				g.MarkStillStreaming(replica)
			}
			if w.incomplete.Has(replica) || replica >= g.plan.NumOwners {
				held = emptyDigest
				if g.plan.Composite && w.itemDigest != emptyDigest {
					held = causal.Digest{0xff, byte(replica / 2)}
				}
			}
			g.RecordReply(replica, p.lastReadKind == ReadFull, held)
		})
	}
}

// violatedInvariant describes any violated invariant. A get may miss the item only if, in each set, a majority
// of the owners lack it or all holders have failed. It may fail only if some set has too few
// replicas left, or no owner. A composite result must include a holder unless a majority of some set
// lacks the item, and may fail if neither is available.
func (w incompleteOwnerExplorer) violatedInvariant(g *Get) string {
	mayMiss, mayFail := true, false
	var anyHolder, holderInResult, majorityLacks bool
	for _, ownerSet := range g.sets {
		var left, owners, holders, lacking int
		for replica, p := range g.replicas {
			if !ownerSet.Replicas.Has(replica) || p.failed {
				continue
			}
			if left++; replica >= g.plan.NumOwners {
				continue
			}
			if owners++; !w.incomplete.Has(replica) {
				holders++
				anyHolder = true
				holderInResult = holderInResult || (g.IsPartOfResult(replica) && g.hasStateForDigest(p.digest))
			} else if p.answered {
				lacking++
			}
		}
		mayMiss = mayMiss && (lacking > ownerSet.N/2 || holders == 0)
		mayFail = mayFail || left < ownerSet.QuorumSize || owners == 0
		majorityLacks = majorityLacks || lacking > ownerSet.N/2
	}
	if g.plan.Composite && !majorityLacks {
		mayFail = mayFail || !anyHolder
		hasResult := g.Verdict() == ReadAgreed || g.Verdict() == ReadDigestMismatch
		if hasResult && !holderInResult {
			return "the result is partial"
		}
	}
	switch verdict := g.Verdict(); {
	case verdict == ReadAgreed && g.resultDigest != w.itemDigest && !mayMiss:
		return "the item is missed"
	case verdict == ReadFailed && !mayFail:
		return "the read failed needlessly"
	case verdict == ReadPending && !g.anyReplica(func(p *replicaRead) bool { return p.readInFlight }):
		return "the read is pending with no request in flight"
	}
	return ""
}
