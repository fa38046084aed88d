package quorum

import (
	"math/bits"

	"github.com/starling-db/starling/causal"
)

// ActionKind is the type of message that a get sends to a replica.
type ActionKind uint8

const (
	// ReadFull requests the item's state.
	ReadFull ActionKind = iota
	// ReadDigest requests only the digest of the state.
	ReadDigest
	// WriteBack is a blocking read repair: it sends the merged state, to be stored durably.
	WriteBack
)

// String returns the name of the kind.
func (k ActionKind) String() string { return enumName(k, "read", "digest", "write-back") }

// Action instructs the caller to send a message to a replica. The caller reports the outcome of a
// read with RecordReply or MarkReadFailed, and calls MarkSlow if neither happens in time. It
// reports the outcome of a write-back with MarkWriteBackAcked or MarkWriteBackFailed.
type Action struct {
	Kind    ActionKind
	Replica int // index of the receiver among the get's candidates (see GetPlan)
}

// GetPlan is the input of a get. The candidates are the replicas that the get may contact. They are
// identified by index, in the order in which they should be contacted.
type GetPlan struct {
	// N is the number of replicas of the item, at least R.
	N int
	// R is the number of replicas that must answer, at least 1. OwnerSets overrides N and R.
	R int
	// NumCandidates is the number of replicas that may be contacted.
	NumCandidates int
	// NumOwners is the number of leading candidates that are owners. The rest are fallbacks.
	NumOwners int
	// SlowOwners holds the owners that are known to answer late. The get waits for them only if it requires them.
	SlowOwners ReplicaSet
	// Avoided holds the owners that are contacted only after the others.
	Avoided ReplicaSet
	// OwnerSets is set if the get needs a quorum in several groups of owners: the old and new
	// owners during a rebalance, or the owners in each datacenter. Each set has its own candidates,
	// N and R. If OwnerSets is empty, all candidates form one set.
	OwnerSets []OwnerSet
	// Rule says whether the get can do without the confirmation of the owners.
	Rule OwnerRule
}

// ShouldReject returns the quorum counts and reports whether the get must be rejected because there
// are too few candidates to reach R.
func (p GetPlan) ShouldReject() (Count, bool) {
	_, count := p.worstSetAndCount()
	return count, count.Live < count.Required
}

// WorstSet returns the index in OwnerSets of the group of owners that is farthest from its quorum.
// ShouldReject returns the counts of that group.
func (p GetPlan) WorstSet() int {
	set, _ := p.worstSetAndCount()
	return set
}

// worstSetAndCount returns the index and counts of the group of owners that is farthest from its quorum
// before any replica has answered.
func (p GetPlan) worstSetAndCount() (int, Count) {
	s := p.ownerSets()
	return s.farthestFromQuorum(func(set int) Count {
		return Count{Required: s[set].QuorumSize, Live: bits.OnesCount64(uint64(s[set].Replicas))}
	})
}

// ownerSets returns the groups of replicas that must each reach a quorum. By default, all
// candidates form one group.
func (p GetPlan) ownerSets() ownerSets {
	return newOwnerSets(p.OwnerSets, OwnerSet{N: p.N, QuorumSize: p.R, Replicas: firstNReplicas(p.NumCandidates)})
}

// Get is the state machine of one quorum read. GetVerdict describes its states.
type Get struct {
	plan             GetPlan
	sets             ownerSets     // groups of replicas that must each reach a quorum
	replicas         []replicaRead // progress of each replica that the get may contact
	verdict          GetVerdict
	writeBackStarted bool          // the read repair has begun; see StartWriteBack
	resultDigest     causal.Digest // digest of the result; set once replicas agree or by StartWriteBack
	confirmation     Confirmation  // set when the replicas of the result are chosen
	stoppedWaiting   bool          // see StopWaiting
}

// replicaRead tracks the messages to and from one replica that a get may contact.
type replicaRead struct {
	readSent        bool       // a read was sent at some point
	readInFlight    bool       // a read is in flight
	lastReadKind    ActionKind // kind of the last read
	slow            bool       // the read in flight is overdue
	hasSubstitute   bool       // another candidate was contacted because this one was slow or failed
	answered        bool
	digest          causal.Digest // digest in the latest answer
	hasFullState    bool          // the latest answer included the state
	failed          bool          // a read or write-back failed, so the answer does not count
	storesResult    bool          // the replica is known to store the state that the get returns
	writeBackStatus writeStatus   // progress of the read repair sent to this replica

	stillStreaming, awaitsHints bool // see MarkBehind
}

// countsTowardQuorum reports whether the replica's answer counts toward the quorum.
func (p *replicaRead) countsTowardQuorum() bool { return p.answered && !p.failed }

// mayCount reports whether the replica has answered or may still do so.
func (p *replicaRead) mayCount() bool { return !p.failed }

// NewGet returns the state machine for a plan. The plan's ShouldReject method must have returned
// false.
func NewGet(plan GetPlan) *Get {
	return &Get{plan: plan, sets: plan.ownerSets(), replicas: make([]replicaRead, max(0, plan.NumCandidates))}
}

// Start returns the initial reads. It chooses as few owners as it can while including R from each
// owner set. The first gets a full read, and the others get digest reads. Fallbacks are used if
// there are too few owners. Start must be called once, before any event is reported.
func (g *Get) Start() []Action {
	var actions []Action
	kind, chosen := ReadFull, g.initialReplicas()
	for replica := range g.replicas {
		if chosen.Has(replica) {
			actions = append(actions, g.startRead(replica, kind))
			kind = ReadDigest
		}
	}
	g.updateVerdict()
	return actions
}

// initialReplicas greedily selects the replicas to contact first. It prefers owners that count
// toward several quorums (see OwnerSet), so that a read during a rebalance needs few extra
// messages.
func (g *Get) initialReplicas() (chosen ReplicaSet) {
	var have ownerSetCounts
	for {
		replica := g.nextCandidate(g.sets.unsatisfied(have, g.sets.quorumSizes()), chosen)
		if replica < 0 {
			return chosen
		}
		chosen = chosen.With(replica)
		g.sets.countReplica(&have, replica)
	}
}

// nextCandidate returns the next replica to contact, or -1 if there is none. It considers the
// uncontacted members of the wanted owner sets, except for the excluded replicas. Owners are
// preferred to fallbacks. Ties go to the replica that is in more of the wanted sets, and then to
// the lowest index.
func (g *Get) nextCandidate(wanted ownerSetMask, excluded ReplicaSet) int {
	best, bestScore := -1, 0
	for replica := range g.replicas {
		if g.replicas[replica].readSent || excluded.Has(replica) {
			continue
		}
		score := g.sets.numContaining(wanted, replica)
		if score > 0 && replica < g.plan.NumOwners && !g.plan.Avoided.Has(replica) {
			score += MaxOwnerSets // exceeds any fallback's score, so owners are preferred
		}
		if score > bestScore {
			best, bestScore = replica, score
		}
	}
	return best
}

// RecordReply reports a replica's digest and whether the answer included the state. Only a
// replica's latest answer counts. An answer to a full read that lacks the state is treated as a
// failure. An unsolicited answer from a replica that has not been contacted counts normally.
//
// Once R replicas have answered, RecordReply returns one full read for each digest whose state is
// still unknown. If the owners have yet to confirm the result (see mayDecide), it
// contacts another owner. After the result is decided, RecordReply only records whether the
// replica holds that result.
func (g *Get) RecordReply(replica int, full bool, digest causal.Digest) []Action {
	p := g.replica(replica)
	if p == nil || p.readSent && !p.readInFlight {
		return nil
	}
	if p.readInFlight && p.lastReadKind == ReadFull && !full {
		return g.MarkReadFailed(replica)
	}
	p.readSent, p.readInFlight, p.slow = true, false, false
	p.answered, p.digest, p.hasFullState = true, digest, full
	if g.hasResultDigest() {
		p.storesResult = p.storesResult || digest == g.resultDigest
		g.advanceWriteBack()
		return nil
	}
	g.updateVerdict()
	return append(g.requestMissingStates(), g.askAnotherOwner()...)
}

// MarkReadFailed reports that a read failed. The replica no longer counts, even if it returned a
// digest earlier, because its state cannot be fetched. The next candidate replaces it.
func (g *Get) MarkReadFailed(replica int) []Action {
	p := g.replica(replica)
	if p == nil || !p.readInFlight {
		return nil
	}
	p.readInFlight, p.slow = false, false
	if p.writeBackStatus == writeInFlight {
		return nil // a write-back is in flight, and its outcome takes precedence
	}
	p.failed = true
	g.updateVerdict()
	actions := append(g.requestMissingStates(), g.contactSubstitute(replica, p.lastReadKind)...)
	return append(actions, g.askAnotherOwner()...)
}

// MarkSlow reports that a read is overdue; it may still be answered. MarkSlow returns a hedged
// read. If the slow replica had returned a digest and was being asked for the full state, the hedge
// goes to another replica with that digest. Otherwise the hedge goes to the next candidate, at most
// once per slow replica, and is a full read if no state has arrived yet.
func (g *Get) MarkSlow(replica int) []Action {
	p := g.replica(replica)
	if p == nil || !p.readInFlight || p.slow {
		return nil
	}
	p.slow = true
	if actions := g.requestMissingStates(); len(actions) > 0 {
		return actions
	}
	return append(g.contactSubstitute(replica, ReadFull), g.askAnotherOwner()...)
}

// contactSubstitute contacts a substitute for a slow or failed replica, at most once per replica.
// It contacts a second substitute if the first does not belong to all of the replica's owner sets.
//
// If the original replica had returned a digest, its state is still needed, so the first substitute
// gets a full read. Otherwise that substitute gets a digest read if any full state has arrived, and
// a read of the given kind if none has.
func (g *Get) contactSubstitute(replica int, kind ActionKind) []Action {
	p := &g.replicas[replica]
	wanted := g.sets.containing(replica)
	next := g.nextCandidate(wanted, 0)
	if g.verdict != ReadPending || p.hasSubstitute || next < 0 {
		return nil
	}
	p.hasSubstitute = true
	switch {
	case p.answered:
		kind = ReadFull
	case g.anyReplica(func(p *replicaRead) bool { return p.hasFullState }):
		kind = ReadDigest
	}
	actions := []Action{g.startRead(next, kind)}
	if next = g.nextCandidate(wanted&^g.sets.containing(next), 0); next >= 0 {
		actions = append(actions, g.startRead(next, ReadDigest))
	}
	return actions
}

// startRead marks a read of the replica as in flight, and returns the action that sends it.
func (g *Get) startRead(replica int, kind ActionKind) Action {
	p := &g.replicas[replica]
	p.readSent, p.readInFlight, p.slow, p.lastReadKind = true, true, false, kind
	return Action{Kind: kind, Replica: replica}
}

// requestMissingStates returns full reads for the digests whose states are still unknown. It does nothing
// until R replicas of each owner set have answered. It asks one replica per digest, and another if
// that replica is slow.
func (g *Get) requestMissingStates() []Action {
	if g.verdict != ReadPending || !g.sets.satisfied(g.countPerSet((*replicaRead).countsTowardQuorum)) {
		return nil
	}
	var actions []Action
	for replica := range g.replicas {
		p := &g.replicas[replica]
		if p.countsTowardQuorum() && !p.readInFlight && !g.hasStateForDigest(p.digest) && !g.isFetchingState(p.digest) {
			actions = append(actions, g.startRead(replica, ReadFull))
		}
	}
	return actions
}

// isFetchingState reports whether a state with digest d is being fetched from a replica that is not
// slow.
func (g *Get) isFetchingState(d causal.Digest) bool {
	return g.anyReplica(func(p *replicaRead) bool {
		return p.countsTowardQuorum() && p.digest == d && p.readInFlight && !p.slow
	})
}

// hasStateForDigest reports whether the caller has received a state with digest d.
func (g *Get) hasStateForDigest(d causal.Digest) bool {
	return g.anyReplica(func(p *replicaRead) bool { return p.countsTowardQuorum() && p.digest == d && p.hasFullState })
}

// updateVerdict decides the outcome of a pending read, if the answers allow it. Any R matching
// answers suffice, even if others differ. R owners overlap every write quorum (R+W>N). They also
// overlap the N-R+1 owners to which an earlier read has written back its result.
//
// A digest counts only once some replica has returned the matching full state. If the digests
// differ, the caller can then merge the states of R replicas. In both cases, the owners among them must
// satisfy the plan's OwnerRule. These rules apply to each owner set separately, because an earlier
// write or a later read may use any of the sets.
func (g *Get) updateVerdict() {
	if g.verdict != ReadPending {
		return
	}
	var usable ownerSetCounts
	isUsable := func(p *replicaRead) bool { return p.countsTowardQuorum() && g.hasStateForDigest(p.digest) }
	for i := range g.replicas {
		p := &g.replicas[i]
		if !isUsable(p) {
			continue
		}
		g.sets.countReplica(&usable, i)
		matches := func(q *replicaRead) bool { return q.countsTowardQuorum() && q.digest == p.digest }
		if g.sets.satisfied(g.countPerSet(matches)) && g.mayDecide(matches) {
			g.verdict, g.resultDigest, g.confirmation = ReadAgreed, p.digest, g.confirmationBy(matches)
			g.markResultHolders()
			return
		}
	}
	switch {
	case g.sets.satisfied(usable) && g.mayDecide(isUsable):
		g.verdict, g.confirmation = ReadDigestMismatch, g.confirmationBy(isUsable)
	case !g.sets.satisfied(g.countPerSet((*replicaRead).mayCount)), g.cannotConfirm():
		g.verdict = ReadFailed
	}
}

// hasResultDigest reports whether there is a result to compare digests with.
func (g *Get) hasResultDigest() bool { return g.verdict == ReadAgreed || g.writeBackStarted }

// markResultHolders records which replicas answered with the digest of the result.
func (g *Get) markResultHolders() {
	for i := range g.replicas {
		p := &g.replicas[i]
		p.storesResult = p.countsTowardQuorum() && p.digest == g.resultDigest
	}
}

// IsPartOfResult reports whether a replica's state is part of the result. If the verdict is
// ReadAgreed, the replica must have returned the agreed digest. Otherwise any valid answer counts.
func (g *Get) IsPartOfResult(replica int) bool {
	p := g.replica(replica)
	if p == nil {
		return false
	}
	if g.verdict == ReadAgreed {
		return p.storesResult
	}
	return p.countsTowardQuorum()
}

// HasAnswered reports whether a replica has answered a read, even if it has failed since.
func (g *Get) HasAnswered(replica int) bool { return g.replicas[replica].answered }

// Verdict returns the current verdict.
func (g *Get) Verdict() GetVerdict { return g.verdict }

// WorstSetProgress returns the counts of the [OwnerSet] that is farthest from its quorum. Before
// StartWriteBack is called, it counts the replicas that have answered. Afterward, it counts the
// replicas that store the merged state.
func (g *Get) WorstSetProgress() Count {
	_, count := g.sets.farthestFromQuorum(g.ProgressForSet)
	return count
}

// WorstSet returns the index of the owner set that WorstSetProgress describes.
func (g *Get) WorstSet() int {
	set, _ := g.sets.farthestFromQuorum(g.ProgressForSet)
	return set
}

// ProgressForSet returns the progress of one owner set.
func (g *Get) ProgressForSet(set int) Count {
	count := Count{Required: g.sets[set].QuorumSize}
	if g.writeBackStarted {
		count.Required = g.sets[set].effectiveWriteBackQuorum()
	}
	for i := range g.replicas {
		if !g.sets[set].Replicas.Has(i) {
			continue
		}
		p := &g.replicas[i]
		received := p.countsTowardQuorum()
		if g.writeBackStarted {
			received = p.storesResult
		}
		if received {
			count.Received++
			if i >= g.plan.NumOwners {
				count.Fallbacks++
			}
		}
		if received || !p.failed {
			count.Live++
		}
	}
	return count
}

// StaleReplicas returns the replicas that need a background read repair. Such a replica returned a
// digest that differs from the result's, and has not been sent a write-back. Answers that arrived
// after the verdict are included. StaleReplicas returns nil until there is a result.
func (g *Get) StaleReplicas() []int {
	var stale []int
	for replica, p := range g.replicas {
		if g.hasResultDigest() && p.answered && !p.storesResult && p.writeBackStatus == writeNotSent {
			stale = append(stale, replica)
		}
	}
	return stale
}

// replica returns the progress of the replica at an index, or nil if the index is out of range.
func (g *Get) replica(replica int) *replicaRead {
	if replica < 0 || replica >= len(g.replicas) {
		return nil
	}
	return &g.replicas[replica]
}

func (g *Get) anyReplica(f func(*replicaRead) bool) bool {
	for i := range g.replicas {
		if f(&g.replicas[i]) {
			return true
		}
	}
	return false
}

// countPerSet counts, per owner set, the replicas for which f returns true.
func (g *Get) countPerSet(f func(*replicaRead) bool) (n ownerSetCounts) {
	for i := range g.replicas {
		if f(&g.replicas[i]) {
			g.sets.countReplica(&n, i)
		}
	}
	return n
}
