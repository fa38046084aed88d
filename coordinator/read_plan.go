package coordinator

import (
	"slices"
	"time"

	"github.com/starling-db/starling/coordinator/quorum"
	"github.com/starling-db/starling/ring"
)

// planRead returns the nodes that a read may contact and the quorums that it needs. It returns
// ErrTooFewLiveReplicas or ErrTooFewOwners if the live replicas cannot satisfy the level and the rule.
func (c *Coordinator) planRead(
	op string, pl *placement, level int, strict bool, rule quorum.OwnerRule,
) ([]readCandidate, quorum.GetPlan, error) {
	if err := pl.initDatacenterQuorums(op, level, c.self); err != nil {
		return nil, quorum.GetPlan{}, err
	}
	candidates, owners := c.readCandidates(pl, strict)
	plan := pl.readQuorumPlan(candidates, owners, level)
	plan.Rule = rule
	if count, refused := plan.ShouldReject(); refused {
		return nil, plan, &QuorumError{
			Op: op, Kind: ErrTooFewLiveReplicas, Count: count, Datacenter: pl.datacenter(plan.WorstSet()),
		}
	}
	if owners < len(candidates) { // R owners always suffice
		if err := pl.ownersError(op, quorum.NewGet(plan), nil, nil); err != nil {
			return nil, plan, err
		}
	}
	return candidates, plan, nil
}

// ownersError returns ErrTooFewOwners if that is why a read has no result, and otherwise nil.
func (pl *placement) ownersError(op string, tally *quorum.Get, causes []NodeFailure, cause error) error {
	set, count, lacksOwners := tally.LacksOwners()
	if !lacksOwners {
		return nil
	}
	return &QuorumError{Op: op, Kind: ErrTooFewOwners, Count: count, Datacenter: pl.datacenter(set), Causes: causes, Err: cause}
}

// readCandidate is a node that a read may contact.
type readCandidate struct {
	node       ring.NodeID
	hintFor    ring.NodeID // the owner that a fallback substitutes for; zero for an owner
	ownerIndex int         // index in placement.nodes of this owner, or of hintFor
}

func (t readCandidate) isFallback() bool { return !t.hintFor.IsZero() }

// traceFields returns the fields that describe the candidate in a trace.
func (t readCandidate) traceFields() (node, hintFor ring.NodeID, fallback bool) {
	return t.node, t.hintFor, t.isFallback()
}

// readCandidates lists the nodes that a read may contact, in order: healthy owners by distance and
// latency, then slow owners, then, for a sloppy read, the fallbacks that take writes for unusable
// owners. owners is the number of owners in the list.
func (c *Coordinator) readCandidates(pl *placement, strict bool) (candidates []readCandidate, owners int) {
	candidates = make([]readCandidate, 0, pl.numOwners)
	var slow []ring.NodeID
	fast := make([]ring.NodeID, 0, 5) // stays on the stack unless there are many owners
	for i, id := range pl.nodes[:pl.numOwners] {
		switch pl.health[i] {
		case Up:
			fast = append(fast, id)
		case Slow:
			slow = append(slow, id)
		}
	}
	for _, id := range pl.sortForRead(c.sortByLatency(pl, fast)) {
		candidates = append(candidates, pl.ownerCandidate(id))
	}
	for _, id := range slow { // only owners can confirm a result, so even slow ones are candidates
		candidates = append(candidates, pl.ownerCandidate(id))
	}
	owners = len(candidates)
	if !strict {
		candidates = pl.appendFallbacks(candidates, pl.usableReplicas(false))
	}
	return candidates, owners
}

// hedgeDelay returns how long a candidate may take before a read asks the next one. An owner that is known to be slow
// must not keep the read from its fallback, even if hedging is off.
func (c *Coordinator) hedgeDelay(pl *placement, candidates []readCandidate, replica int) time.Duration {
	to, hasFallbacks := candidates[replica], candidates[len(candidates)-1].isFallback()
	delay := c.cluster.HedgeDelay(to.node)
	if hasFallbacks && !to.isFallback() && pl.health[to.ownerIndex] == Slow {
		delay = min(delay, c.slowWriteThreshold)
	}
	return delay + c.crossDCAllowance(pl.epoch, to.node)
}

// ownerCandidate returns the readCandidate for a node that owns the item.
func (pl *placement) ownerCandidate(id ring.NodeID) readCandidate {
	return readCandidate{node: id, ownerIndex: slices.Index(pl.nodes, id)}
}

// appendFallbacks appends, for each unusable owner, the fallback that a write would choose.
func (pl *placement) appendFallbacks(candidates []readCandidate, usable []bool) []readCandidate {
	if !slices.Contains(usable[:pl.numOwners], false) {
		return candidates
	}
	var remaining []int
	for replica := pl.numOwners; replica < len(usable); replica++ {
		if usable[replica] {
			remaining = append(remaining, replica)
		}
	}
	datacenters := pl.datacenterIDs()
	for owner, ok := range usable[:pl.numOwners] {
		if ok {
			continue
		}
		if len(remaining) == 0 {
			break
		}
		at := quorum.PickFallback(remaining, datacenters, owner)
		candidates = append(candidates, readCandidate{node: pl.nodes[remaining[at]], hintFor: pl.nodes[owner], ownerIndex: owner})
		remaining = slices.Delete(remaining, at, at+1)
	}
	return candidates
}

// readQuorumPlan returns the quorum plan for a read. The owners argument is the number of leading
// candidates that are owners rather than fallbacks.
func (pl *placement) readQuorumPlan(candidates []readCandidate, owners, r int) quorum.GetPlan {
	plan := quorum.GetPlan{N: pl.n, R: pl.requiredResponses(r), NumCandidates: len(candidates), NumOwners: owners}
	plan.R = pl.readQuorumSize(plan.R, plan.N)
	for i, t := range candidates[:owners] {
		if pl.health[t.ownerIndex] == Slow {
			plan.SlowOwners = plan.SlowOwners.With(i)
		}
	}
	for _, set := range pl.ownerSets(r) {
		var members quorum.ReplicaSet
		for i, t := range candidates {
			if set.Replicas.Has(t.ownerIndex) {
				members = members.With(i)
			}
		}
		set.Replicas = members
		set.QuorumSize = pl.readQuorumSize(set.QuorumSize, set.N)
		plan.OwnerSets = append(plan.OwnerSets, set)
	}
	return plan
}

// readQuorumSize caps the quorum of a linearizable read at the number of owners, as quorumShortfalls
// does for Paxos. A bucket has fewer owners than N after the removal of too many members, and a read of
// all owners intersects every Paxos quorum. Other reads keep the level that the caller asked for.
func (pl *placement) readQuorumSize(required, owners int) int {
	if !pl.linearizable {
		return required
	}
	return max(1, min(required, owners))
}
