package quorum

import "github.com/starling-db/starling/causal"

// emptyDigest is the digest of an empty state.
var emptyDigest causal.Digest

// MarkStillStreaming marks a replica as an owner that is still receiving its data and may lack any
// item, however old. It must be called before RecordReply.
func (g *Get) MarkStillStreaming(replica int) {
	if p := g.replica(replica); p != nil {
		p.stillStreaming = true
	}
}

// AbsenceUnconfirmed reports whether the get has no result because it cannot prove that the item,
// or a further part of it (see GetPlan.Composite), does not exist. R replicas answered, but they
// may be fallbacks or owners that are still receiving their data.
func (g *Get) AbsenceUnconfirmed() bool {
	return g.hasUnconfirmedQuorum() && g.verdict != ReadAgreed
}

// hasUnconfirmedQuorum reports whether at least R replicas have answered, but their answers do not
// confirm a result (see isConfirmedBy).
func (g *Get) hasUnconfirmedQuorum() bool {
	answered := (*replicaRead).countsTowardQuorum
	return !g.isConfirmedBy(answered) && g.sets.satisfied(g.countPerSet(answered))
}

// isConfirmedBy reports whether the merged states of the selected replicas may be returned as the
// result. Any replica can confirm a whole value, but absence and composite values must be confirmed
// by owners of each owner set. During a rebalance, that means both the old and the new owners: a
// future owner may not have received the data yet, and a former owner may not know that the
// rebalance has ended.
func (g *Get) isConfirmedBy(selected func(*replicaRead) bool) bool {
	found := g.anyReplica(func(p *replicaRead) bool { return p.digest.HasVersions() && selected(p) })
	if found && !g.plan.Composite || g.plan.TrustsAbsence {
		return true
	}
	best := unconfirmed
	for i := range g.sets {
		c := g.confirmationBy(&g.sets[i], selected)
		if c == unconfirmed {
			return false
		}
		best = max(best, c)
	}
	return best == confirmed || !g.plan.Composite
}

// confirmation is the strength of the evidence that a result lacks no old data.
type confirmation uint8

const (
	unconfirmed confirmation = iota
	// lastResort means that a minority of incomplete owners answered, and all other owners have
	// failed. The result may be outdated, which is acceptable for a whole value. A composite result
	// could be one that never existed.
	lastResort
	// confirmed means that an owner with all its data answered, or a majority of the owners. The
	// set may have no owner with all its data, and reads must still succeed.
	confirmed
)

// confirmationBy returns the evidence that the selected owners of a set provide.
//
// An owner that is still receiving its data may lack any item, so its answer alone is weak evidence. A
// majority of the set suffices even if all of them are incomplete, so a strict majority read never needs an
// extra request. At the level local_one, the set is the owners in the local datacenter. The last resort
// applies only once every other owner has failed, or was left out of the candidates for being down or slow.
// An owner that has merely stopped answering keeps the read waiting, possibly until its deadline.
func (g *Get) confirmationBy(set *OwnerSet, selected func(*replicaRead) bool) confirmation {
	incomplete, others := 0, 0
	for i := range g.replicas[:min(g.plan.NumOwners, len(g.replicas))] {
		switch p := &g.replicas[i]; {
		case !set.Replicas.Has(i) || p.failed:
		case !selected(p):
			others++
		case p.stillStreaming:
			incomplete++
		default:
			return confirmed
		}
	}
	switch {
	case incomplete > set.N/2:
		return confirmed
	case incomplete > 0 && others == 0:
		return lastResort
	}
	return unconfirmed
}
