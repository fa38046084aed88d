package quorum

import (
	"slices"

	"github.com/starling-db/starling/internal/base/invariants"
)

// PutPlan is the input of a put. Replica indexes refer to the eligible coordinators in preference
// list order: first the owners, then the fallbacks.
type PutPlan struct {
	// N is the number of owners. During a rebalance, it counts both the old and the new owners. If
	// ReplicaUp is shorter than N, all replicas are owners.
	N int
	// W is the number of owners that must acknowledge, at least 1. OwnerSets overrides it.
	W int
	// OwnerSets is set if the put needs a quorum in several groups of owners: the old and new
	// owners during a rebalance, or the owners in each datacenter. The put succeeds when every set
	// has reached its own W. If OwnerSets is empty, all owners form one set.
	OwnerSets []OwnerSet
	// Strict disables fallbacks.
	Strict bool
	// ReplicaUp reports for each replica whether it is usable.
	ReplicaUp []bool
	// SelfIndex is the coordinator's own replica index. That replica is usable regardless of
	// ReplicaUp.
	SelfIndex int
	// Datacenters holds an arbitrary datacenter ID for each replica, or is nil if there is one
	// datacenter. Fallbacks in the owner's datacenter are preferred.
	Datacenters []int
}

// ShouldReject reports whether the put must be rejected without writing anything. It is rejected if
// some owner set has Live < Required, where Live counts the owners that are up and, unless the
// quorum is strict, one fallback per owner that is down.
//
// The put is also rejected if the coordinator is a fallback that cannot substitute for any owner,
// because the quorum is strict or no owner is down. The coordinator's own copy would not count, so
// an owner should coordinate instead.
func (p PutPlan) ShouldReject() (Count, bool) { return NewPut(p).ShouldReject() }

// ShouldReject reports whether the put must be rejected without writing anything; see
// PutPlan.ShouldReject. It is valid only before the first call of Ack, MarkFailed or MarkSlow.
func (p *Put) ShouldReject() (Count, bool) {
	count := p.WorstSetProgress()
	return count, count.Live < count.Required || !p.isInFlight(p.selfIndex)
}

// fallbacks returns the usable fallbacks in order of preference. If the coordinator is a fallback,
// it comes first, because it creates the version and so stores the item anyway.
func (p PutPlan) fallbacks(owners int) []int {
	if p.Strict {
		return nil
	}
	var fallbacks []int
	if p.SelfIndex >= owners && p.SelfIndex < len(p.ReplicaUp) {
		fallbacks = append(fallbacks, p.SelfIndex)
	}
	for replica := owners; replica < len(p.ReplicaUp); replica++ {
		if p.ReplicaUp[replica] && replica != p.SelfIndex {
			fallbacks = append(fallbacks, replica)
		}
	}
	return fallbacks
}

// Send instructs the caller to send the item's state to Replica. The caller reports the outcome
// with Ack or MarkFailed, and calls MarkSlow if neither happens in time. If Owner differs from
// Replica, the replica is a fallback and stores the state as a hint for Owner.
type Send struct {
	Replica, Owner int // indexes in the preference list (see PutPlan)
}

// Put is the state machine of one quorum write.
type Put struct {
	sets            ownerSets      // groups of owners that must each reach a quorum
	numOwners       int            // replica indexes below this are owners; the rest are fallbacks
	writes          []replicaWrite // progress of each write, by replica index
	selfIndex       int            // the coordinator's own replica index
	datacenters     []int          // datacenter ID of each replica; nil if there is one datacenter
	unusedFallbacks []int          // replica indexes, in order of preference
	initialSends    []Send         // the writes that Start returns
}

// replicaWrite is the state of the write to one replica.
type replicaWrite struct {
	status writeStatus
	owner  int // index of the replica itself, or of the owner that it substitutes for
	// fallbackRequested reports that a fallback was already requested in place of this replica. It prevents
	// a second fallback if the write is first slow and then fails.
	fallbackRequested bool
	wasSlow           bool // the write was overdue while the put was pending
}

// writeStatus is the progress of a write to one replica.
type writeStatus uint8

const (
	writeNotSent writeStatus = iota
	writeInFlight
	writeAcked
	writeFailed
)

// NewPut returns the state machine for a plan. The put must not start if ShouldReject returns true.
func NewPut(plan PutPlan) *Put {
	owners := max(0, min(plan.N, len(plan.ReplicaUp)))
	p := &Put{
		numOwners: owners, selfIndex: plan.SelfIndex, datacenters: plan.Datacenters,
		writes: make([]replicaWrite, len(plan.ReplicaUp)), unusedFallbacks: plan.fallbacks(owners),
		initialSends: make([]Send, 0, owners),
	}
	p.sets = newOwnerSets(plan.OwnerSets, OwnerSet{N: plan.N, QuorumSize: plan.W, Replicas: firstNReplicas(owners)})
	for owner := range owners {
		if plan.ReplicaUp[owner] || owner == plan.SelfIndex {
			p.initialSends = append(p.initialSends, p.send(owner, owner))
		}
	}
	for owner := p.nextOwnerNeedingFallback(); owner >= 0 && len(p.unusedFallbacks) > 0; owner = p.nextOwnerNeedingFallback() {
		p.initialSends = append(p.initialSends, p.assignFallback(owner)...)
	}
	return p
}

// nextOwnerNeedingFallback returns an owner that is down and has no fallback yet, or -1 if there is
// none. There may be too few fallbacks for all such owners. It therefore scores each owner by how
// many of its owner sets still lack a quorum, and returns the first owner with the highest score.
func (p *Put) nextOwnerNeedingFallback() int {
	var live ownerSetCounts
	for owner := range p.numOwners {
		if p.ownerHasStatus(owner, writeInFlight) {
			p.sets.countReplica(&live, owner)
		}
	}
	unsatisfied := p.sets.unsatisfied(live, p.sets.quorumSizes())
	best, bestScore := -1, -1
	for owner := range p.numOwners {
		if score := p.sets.numContaining(unsatisfied, owner); score > bestScore &&
			!p.ownerHasStatus(owner, writeInFlight) {
			best, bestScore = owner, score
		}
	}
	return best
}

// Start returns the initial sends. Every owner that is up gets one, because a put writes to all N
// owners even though it waits for only W. Unless the quorum is strict, a fallback substitutes for
// each owner that is down. The sends include the coordinator's own copy. The caller must not modify
// the result.
func (p *Put) Start() []Send { return p.initialSends }

// Ack reports that a replica holds the state with the requested durability. It always returns nil;
// the result exists so that the caller can treat all events alike. Only a replica's first answer
// counts: Ack, MarkFailed and MarkSlow ignore replicas with no write in flight.
func (p *Put) Ack(replica int) []Send {
	if p.isInFlight(replica) {
		p.writes[replica].status = writeAcked
	}
	return nil
}

// MarkFailed reports that a write failed or was abandoned. It returns a write to the next fallback,
// which substitutes for the same owner. It does so even if the put has already succeeded, so that
// an acknowledged write ends up on N nodes.
func (p *Put) MarkFailed(replica int) []Send {
	if !p.isInFlight(replica) {
		return nil
	}
	p.writes[replica].status = writeFailed
	return p.replaceWithFallback(replica)
}

// MarkSlow reports that a write is overdue; it may still be acknowledged. The next fallback
// substitutes for the same owner, and whichever of the slow replica and the fallback acknowledges
// first counts for that owner (but see countsFallbacks). After the put has succeeded, MarkSlow uses no
// further fallback, because most slow writes complete.
func (p *Put) MarkSlow(replica int) []Send {
	if !p.isInFlight(replica) || p.Verdict() == PutSucceeded {
		return nil
	}
	p.writes[replica].wasSlow = true
	return p.replaceWithFallback(replica)
}

// replaceWithFallback returns a send to a fallback in place of a slow or failed replica. If that
// replica is itself a fallback, the new fallback substitutes for the same owner.
func (p *Put) replaceWithFallback(replica int) []Send {
	c := &p.writes[replica]
	if c.fallbackRequested || p.ownerHasStatus(c.owner, writeAcked) {
		return nil
	}
	c.fallbackRequested = true
	return p.assignFallback(c.owner)
}

// assignFallback assigns the next fallback, if any, to an owner. A fallback substitutes for only
// one owner, because it stores the write as a hint for one specific owner.
func (p *Put) assignFallback(owner int) []Send {
	if len(p.unusedFallbacks) == 0 {
		return nil
	}
	at := 0
	if p.unusedFallbacks[0] != p.selfIndex { // a coordinator that is a fallback goes first, so that its copy counts
		at = PickFallback(p.unusedFallbacks, p.datacenters, owner)
	}
	replica := p.unusedFallbacks[at]
	if at == 0 {
		p.unusedFallbacks = p.unusedFallbacks[1:]
	} else {
		p.unusedFallbacks = slices.Concat(p.unusedFallbacks[:at], p.unusedFallbacks[at+1:])
	}
	return []Send{p.send(replica, owner)}
}

// PickFallback chooses a fallback for an owner from remaining, the unused fallbacks, and returns
// its position in that slice. It picks the first fallback in the owner's datacenter, or else the
// first overall. datacenters is as in PutPlan. Sloppy reads use the same function, so that they
// contact the fallbacks that received the writes.
func PickFallback(remaining, datacenters []int, owner int) (at int) {
	if datacenters == nil {
		return 0
	}
	return max(
		0,
		slices.IndexFunc(remaining, func(replica int) bool { return datacenters[replica] == datacenters[owner] }),
	)
}

// send marks a write to the replica as in flight, and returns the instruction to send it. The write
// counts for owner, which differs from replica if the replica is a fallback.
func (p *Put) send(replica, owner int) Send {
	if invariants.Enabled && p.writes[replica].status != writeNotSent {
		invariants.Failf("replica %d is written twice, for owners %d and %d", replica, p.writes[replica].owner, owner)
	}
	p.writes[replica] = replicaWrite{status: writeInFlight, owner: owner}
	return Send{Replica: replica, Owner: owner}
}

func (p *Put) isInFlight(replica int) bool {
	return replica >= 0 && replica < len(p.writes) && p.writes[replica].status == writeInFlight
}

// ownerHasStatus reports whether the write to the owner, or to any of its fallbacks, has the given
// status.
func (p *Put) ownerHasStatus(owner int, status writeStatus) bool {
	return slices.ContainsFunc(p.writes, func(c replicaWrite) bool { return c.status == status && c.owner == owner })
}

// Verdict returns the status of the put. PutSucceeded is final because acknowledgments are never
// revoked. PutFailed is final because a new fallback only replaces a write that was in flight, and
// so never raises the number of possible acknowledgments.
func (p *Put) Verdict() PutVerdict {
	switch count := p.WorstSetProgress(); {
	case count.Received >= count.Required:
		return PutSucceeded
	case count.Live < count.Required:
		return PutFailed
	default:
		return PutPending
	}
}

// WorstSetProgress returns the progress of the put. An owner and its fallback together count as one
// replica. A fallback's acknowledgment is included in Count.Fallbacks only until the owner itself
// acknowledges. With several owner sets, the result describes the one farthest from its W: a set
// that cannot reach W, then the set that lacks the most acknowledgments, then the first.
func (p *Put) WorstSetProgress() Count {
	_, count := p.sets.farthestFromQuorum(p.ProgressForSet)
	return count
}

// WorstSet returns the index of the owner set that WorstSetProgress describes.
func (p *Put) WorstSet() int {
	set, _ := p.sets.farthestFromQuorum(p.ProgressForSet)
	return set
}

// ProgressForSet returns the progress of one owner set. A fallback counts in the sets of its owner.
func (p *Put) ProgressForSet(set int) Count {
	s := &p.sets[set]
	count, countsFallbacks := Count{Required: s.QuorumSize}, p.countsFallbacks(s)
	for owner := range p.numOwners {
		if !s.Replicas.Has(owner) {
			continue
		}
		switch {
		case p.writes[owner].status == writeAcked:
			count.Received++
		case countsFallbacks && p.ownerHasStatus(owner, writeAcked):
			count.Received++
			count.Fallbacks++
		case p.ownerHasStatus(owner, writeInFlight), p.ownerHasStatus(owner, writeAcked):
			count.Live++
		}
	}
	count.Live += count.Received
	if invariants.Enabled {
		p.assertCount(count)
	}
	return count
}

// countsFallbacks reports whether fewer than W owners of a set are responsive. Until then, the put waits for the
// owners, because a read is sure to find only the writes that they have acknowledged. An owner that was slow stays
// unresponsive here even if it acknowledges, so that a verdict is final.
func (p *Put) countsFallbacks(s *OwnerSet) bool {
	responsive := 0
	for owner, w := range p.writes[:p.numOwners] {
		if s.Replicas.Has(owner) && !w.wasSlow && (w.status == writeInFlight || w.status == writeAcked) {
			responsive++
		}
	}
	return responsive < s.QuorumSize
}

// HintTargets returns the owners for which neither the owner nor a fallback has acknowledged. The
// caller must store a hint for each when the put ends, even with a strict quorum.
func (p *Put) HintTargets() []int {
	var targets []int
	for owner := range p.numOwners {
		if !p.ownerHasStatus(owner, writeAcked) {
			targets = append(targets, owner)
		}
	}
	return targets
}
