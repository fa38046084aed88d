package quorum

import "github.com/starling-db/starling/causal"

// ReplicaDigest is the digest of a full state that a replica returned.
type ReplicaDigest struct {
	Replica int // index among the get's candidates (see GetPlan)
	Digest  causal.Digest
}

// NewGetFromAnswers returns a Get that skips the read phase, because the caller already has full
// states from a read quorum. Range reads use it for read repair of the items in a page.
//
// The result is the merge of all answers, even if R of them agree. Any difference between the
// digests therefore yields the verdict ReadDigestMismatch, which calls for a write-back. The
// exception is a read with R=1 and a single [OwnerSet], which needs no write-back.
func NewGetFromAnswers(plan GetPlan, answers []ReplicaDigest) *Get {
	plan.Rule = OwnersIgnored // the caller's read has applied the rule
	g := NewGet(plan)
	g.Start()
	differ := false
	for _, h := range answers {
		g.replicas[h.Replica] = replicaRead{readSent: true, answered: true, hasFullState: true, digest: h.Digest}
		differ = differ || h.Digest != answers[0].Digest
	}
	if differ && (len(g.sets) > 1 || g.sets[0].QuorumSize > 1) {
		g.verdict = ReadDigestMismatch
	}
	return g
}

// StartWriteBack starts the write-back phase. Call it once, after the verdict becomes
// ReadDigestMismatch. The caller first merges the states of all replicas for which IsPartOfResult
// is true, and passes the digest of the merged state.
//
// In each owner set, N-R+1 replicas must hold the merged state. Every later read of R replicas then
// includes one of them, so reads are monotonic. StartWriteBack returns a write-back for every
// replica that answered with a different digest, and for further candidates if those are too few.
// The verdict becomes ReadWrittenBack once enough replicas hold the state.
//
// With R = 1, a conflict can arise only between the answers of different owner sets, or of replicas
// that cannot decide alone. It then suffices that one replica per set holds the merged state.
func (g *Get) StartWriteBack(digest causal.Digest) []Action {
	if g.verdict != ReadDigestMismatch || g.writeBackStarted {
		return nil
	}
	g.writeBackStarted, g.resultDigest = true, digest
	g.markResultHolders()
	var actions []Action
	for replica := range g.replicas {
		if p := &g.replicas[replica]; p.countsTowardQuorum() && !p.storesResult {
			actions = append(actions, g.writeBack(replica))
		}
	}
	return append(actions, g.advanceWriteBack()...)
}

// WriteBackStarted reports whether the write-back phase has started (see StartWriteBack).
func (g *Get) WriteBackStarted() bool { return g.writeBackStarted }

// MarkWriteBackAcked reports that a replica has stored the merged state durably. Like Put.Ack, it
// never returns any actions.
func (g *Get) MarkWriteBackAcked(replica int) []Action {
	p := g.replica(replica)
	if p == nil || p.writeBackStatus != writeInFlight {
		return nil
	}
	p.writeBackStatus, p.storesResult = writeAcked, true
	g.advanceWriteBack()
	return nil
}

// MarkWriteBackFailed reports that a write-back failed. The replica no longer counts, and a read in
// flight to it is ignored. If necessary, the merged state is sent to another candidate.
func (g *Get) MarkWriteBackFailed(replica int) []Action {
	p := g.replica(replica)
	if p == nil || p.writeBackStatus != writeInFlight {
		return nil
	}
	p.writeBackStatus, p.failed, p.readInFlight = writeFailed, true, false
	return g.advanceWriteBack()
}

// advanceWriteBack sets the verdict to ReadWrittenBack if enough replicas of each set hold the merged
// state, or to ReadFailed if that has become impossible. Otherwise it returns any additional
// write-backs needed.
func (g *Get) advanceWriteBack() []Action {
	if g.verdict != ReadDigestMismatch || !g.writeBackStarted {
		return nil
	}
	need := g.writeBackQuorums()
	expected := g.countPerSet(func(p *replicaRead) bool { return p.storesResult || p.writeBackStatus == writeInFlight })
	switch {
	case g.sets.unsatisfied(g.countPerSet(func(p *replicaRead) bool { return p.storesResult }), need) == 0:
		g.verdict = ReadWrittenBack
		return nil
	case g.sets.unsatisfied(expected.plus(g.countPerSet((*replicaRead).canWriteBack)), need) != 0:
		g.verdict = ReadFailed
		return nil
	}
	var actions []Action
	for mask := g.sets.unsatisfied(expected, need); mask != 0; mask = g.sets.unsatisfied(expected, need) {
		replica := g.nextWriteBackTarget(mask)
		actions = append(actions, g.writeBack(replica))
		g.sets.countReplica(&expected, replica)
	}
	return actions
}

// canWriteBack reports whether the replica is eligible for a write-back and has not been sent one.
func (p *replicaRead) canWriteBack() bool {
	return !p.failed && !p.storesResult && p.writeBackStatus == writeNotSent
}

// nextWriteBackTarget picks the next replica to receive the merged state. unsatisfied holds the
// owner sets (see OwnerSet) that need more copies. It prefers replicas that have answered, then
// uncontacted ones, then unresponsive or slow ones. Ties go to the replica that is in more of those sets.
func (g *Get) nextWriteBackTarget(unsatisfied ownerSetMask) int {
	best, bestScore := -1, 0
	for replica := range g.replicas {
		p := &g.replicas[replica]
		score := g.sets.numContaining(unsatisfied, replica)
		if score == 0 || !p.canWriteBack() {
			continue
		}
		switch {
		case p.answered:
			score += 2 * MaxOwnerSets
		case !p.readSent && !g.plan.SlowOwners.Has(replica):
			score += MaxOwnerSets
		}
		if score > bestScore {
			best, bestScore = replica, score
		}
	}
	return best
}

// writeBack marks a read repair of the replica as in flight, and returns the action that sends it.
func (g *Get) writeBack(replica int) Action {
	g.replicas[replica].writeBackStatus = writeInFlight
	return Action{Kind: WriteBack, Replica: replica}
}

// writeBackQuorums returns, per owner set, how many replicas must hold the merged state.
func (g *Get) writeBackQuorums() (need ownerSetCounts) {
	for i := range g.sets {
		need[i] = int8(g.sets[i].effectiveWriteBackQuorum())
	}
	return need
}
