package quorum

import "github.com/starling-db/starling/causal"

// emptyDigest is the digest of a state without versions.
var emptyDigest causal.Digest

// MarkStillStreaming marks a replica as an owner that is still receiving its data and may lack any
// item, however old. It must be called before RecordReply.
func (g *Get) MarkStillStreaming(replica int) {
	if p := g.replica(replica); p != nil {
		p.stillStreaming = true
	}
}

// AbsenceUnconfirmed reports whether the get has no result because it cannot prove that the item
// does not exist. R replicas answered without the item, but they may be fallbacks or owners that
// are still receiving their data.
func (g *Get) AbsenceUnconfirmed() bool {
	return g.hasUnconfirmedEmptyQuorum() && g.verdict != ReadAgreed
}

// hasUnconfirmedEmptyQuorum reports whether at least R replicas have answered and none has the
// item, but the owners have not confirmed that it does not exist (see absenceConfirmedBy).
func (g *Get) hasUnconfirmedEmptyQuorum() bool {
	if g.anyReplica(func(p *replicaRead) bool { return p.countsTowardQuorum() && p.digest != emptyDigest }) {
		return false
	}
	return g.sets.satisfied(g.countPerSet((*replicaRead).countsTowardQuorum)) && !g.isResultConfirmed(emptyDigest)
}

// isResultConfirmed reports whether digest d may be returned as the result. Any replica can confirm
// a nonempty state, but absence must be confirmed by owners of each owner set. During a rebalance,
// the old and the new owners must each confirm the absence: a future owner may not have received
// the data yet, and a former owner may not know that the rebalance has ended.
func (g *Get) isResultConfirmed(d causal.Digest) bool {
	if d != emptyDigest {
		return true
	}
	for i := range g.sets {
		if !g.absenceConfirmedBy(&g.sets[i]) {
			return false
		}
	}
	return true
}

// absenceConfirmedBy reports whether the owners of a set confirm that the item is absent. One owner
// that has all its data suffices. Owners that are still receiving their data suffice only if they
// are a majority or if all other owners have failed. They are accepted in those cases because the
// set may have no owner with all its data, and reads must still succeed.
func (g *Get) absenceConfirmedBy(set *OwnerSet) bool {
	incomplete, others := 0, 0
	for i := range g.replicas[:min(g.plan.NumOwners, len(g.replicas))] {
		switch p := &g.replicas[i]; {
		case !set.Replicas.Has(i) || p.failed:
		case !p.answered || p.digest != emptyDigest:
			others++
		case p.stillStreaming:
			incomplete++
		default:
			return true
		}
	}
	return incomplete > set.N/2 || incomplete > 0 && others == 0
}
