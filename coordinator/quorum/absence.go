package quorum

// A fallback may supply a value, but only owners can confirm that a result lacks no write. A fallback holds only
// the writes that it accepted while an owner was down, so an owner and an empty fallback are two answers with the
// knowledge of one.

// OwnerRule says what a get does if R replicas answer, but too few of them are owners.
type OwnerRule uint8

const (
	// OwnersRequired makes the get fail.
	OwnersRequired OwnerRule = iota
	// OwnersPreferred makes the get wait for further owners, and then return an unconfirmed result.
	OwnersPreferred
	// OwnersIgnored lets any R replicas decide the result at once.
	OwnersIgnored
)

// RequiredOwners returns how many of n owners must confirm a read of r replicas. Half of them, rounded up, include
// a member of every majority.
func RequiredOwners(n, r int) int { return min(r, (n+1)/2) }

// Witnesses counts the owners of one [OwnerSet] that have answered a read. The zero value counts none.
type Witnesses struct {
	owners   int
	complete int // the owners that are not still streaming
	caughtUp int // the complete owners that await no hints
}

// Add counts an owner. One that is still streaming may lack any item. One that awaits hints has restarted, and may
// lack the writes that fallbacks acknowledged while it was down.
func (w *Witnesses) Add(stillStreaming, awaitsHints bool) {
	w.owners++
	if stillStreaming {
		return
	}
	w.complete++
	if !awaitsHints {
		w.caughtUp++
	}
}

// Confirm reports whether the witnesses suffice for a read of r replicas in a set of n owners.
//
// An owner that is still streaming may have replaced one that acknowledged a write, so half of the owners are not
// enough if it is among them. A rebalance commits once every read quorum includes an owner with all the data. A
// majority therefore suffices even if all its members report that they are streaming, which a node also does while
// it is unsure.
func (w Witnesses) Confirm(n, r int) bool {
	return w.complete >= RequiredOwners(n, r) || w.complete > 0 && w.owners >= r || w.owners > n/2
}

// AreCaughtUp reports whether some witness knows of no data that it lacks. If none does, a read should also ask
// the other owners, but must not depend on them: after a restart of all nodes, no owner is caught up.
func (w Witnesses) AreCaughtUp() bool { return w.caughtUp > 0 }

// Confirmation says how far the owners vouch for the result of a get.
type Confirmation uint8

const (
	// Unconfirmed means that too few owners answered. The result may lack any write.
	Unconfirmed Confirmation = iota
	// ConfirmedBehind means that enough owners answered for a read below a majority, but all know that they are behind.
	ConfirmedBehind
	// Confirmed means that the owners vouch for the result.
	Confirmed
)

func (w Witnesses) confirmation(set *OwnerSet) Confirmation {
	switch {
	case !w.Confirm(set.N, set.QuorumSize):
		return Unconfirmed
	case !w.AreCaughtUp() && max(w.owners, set.QuorumSize) <= max(1, set.N/2):
		return ConfirmedBehind
	}
	return Confirmed
}

// MarkBehind records what a replica says about its own data; see Witnesses.Add. It must be called before RecordReply.
func (g *Get) MarkBehind(replica int, stillStreaming, awaitsHints bool) {
	if p := g.replica(replica); p != nil {
		p.stillStreaming, p.awaitsHints = stillStreaming, awaitsHints
	}
}

// StopWaiting makes the get do without the owners that it prefers but does not require. The caller calls it some
// time after a read has become overdue, because a frozen owner would otherwise use up the request's time.
func (g *Get) StopWaiting() {
	g.stoppedWaiting = true
	g.updateVerdict()
}

// Confirmation describes the result. It is valid once the verdict is ReadAgreed or ReadDigestMismatch.
func (g *Get) Confirmation() Confirmation { return g.confirmation }

// RequireOwners withdraws an unconfirmed result, and continues the get under the rule OwnersRequired. Only the
// merged state may show that the caller cannot use such a result. The caller must call RequireOwners as soon as
// the verdict is ReadAgreed or ReadDigestMismatch, and in place of StartWriteBack.
func (g *Get) RequireOwners() []Action {
	g.plan.Rule, g.verdict = OwnersRequired, ReadPending
	g.updateVerdict()
	return append(g.requestMissingStates(), g.askAnotherOwner()...)
}

// LacksOwners reports whether the get has no result only because it requires more owners: R replicas have
// answered without them, or R replicas are left but too few owners. If so, it returns the index of an owner set
// that lacks them, with the counts of only its complete owners.
func (g *Get) LacksOwners() (set int, _ Count, _ bool) {
	answered, left := (*replicaRead).countsTowardQuorum, (*replicaRead).mayCount
	if g.plan.Rule != OwnersRequired || g.confirmation != Unconfirmed || !g.sets.satisfied(g.countPerSet(left)) {
		return 0, Count{}, false
	}
	available := left
	if !g.cannotConfirm() && g.sets.satisfied(g.countPerSet(answered)) {
		available = answered
	}
	for i := range g.sets {
		if s := &g.sets[i]; !g.witnesses(s, available).Confirm(s.N, s.QuorumSize) {
			return i, Count{
				Required: RequiredOwners(s.N, s.QuorumSize),
				Received: g.witnesses(s, answered).complete, Live: g.witnesses(s, left).complete,
			}, true
		}
	}
	return 0, Count{}, false
}

// witnesses counts the selected owners of a set.
func (g *Get) witnesses(set *OwnerSet, selected func(*replicaRead) bool) (w Witnesses) {
	for i := range g.owners() {
		if p := &g.replicas[i]; set.Replicas.Has(i) && selected(p) {
			w.Add(p.stillStreaming, p.awaitsHints)
		}
	}
	return w
}

func (g *Get) owners() []replicaRead { return g.replicas[:min(g.plan.NumOwners, len(g.replicas))] }

// confirmationBy returns how far the selected replicas vouch for their merged state. Each owner set must do so.
// During a rebalance, that means both the old and the new owners: a future owner may not have received the data
// yet, and a former owner may not know that the rebalance has ended.
func (g *Get) confirmationBy(selected func(*replicaRead) bool) Confirmation {
	worst := Confirmed
	for i := range g.sets {
		worst = min(worst, g.witnesses(&g.sets[i], selected).confirmation(&g.sets[i]))
	}
	return worst
}

// mayDecide reports whether the merged state of the selected replicas may be the result.
func (g *Get) mayDecide(selected func(*replicaRead) bool) bool {
	return g.setsAwaitingOwners(selected) == 0
}

// setsAwaitingOwners returns the sets in which the get requires or expects an owner besides the selected replicas.
func (g *Get) setsAwaitingOwners(selected func(*replicaRead) bool) (mask ownerSetMask) {
	if g.plan.Rule == OwnersIgnored {
		return 0
	}
	for i := range g.sets {
		set := &g.sets[i]
		w := g.witnesses(set, selected)
		confirmed := w.Confirm(set.N, set.QuorumSize)
		if confirmed && w.AreCaughtUp() {
			continue
		}
		if !confirmed && g.plan.Rule == OwnersRequired || g.expectsOtherOwner(set, selected) {
			mask |= 1 << i
		}
	}
	return mask
}

// expectsOtherOwner reports whether the set has an owner that is not selected and is worth waiting for.
func (g *Get) expectsOtherOwner(set *OwnerSet, selected func(*replicaRead) bool) bool {
	for i := range g.owners() {
		p := &g.replicas[i]
		if !set.Replicas.Has(i) || p.failed || selected(p) {
			continue
		}
		// A state that has arrived costs no wait, so it is always merged.
		if p.answered && g.hasStateForDigest(p.digest) || !g.stoppedWaiting && (p.answered || !g.plan.SlowOwners.Has(i)) {
			return true
		}
	}
	return false
}

// cannotConfirm reports whether the get requires more owners than are left.
func (g *Get) cannotConfirm() bool {
	return g.plan.Rule == OwnersRequired && g.confirmationBy((*replicaRead).mayCount) == Unconfirmed
}

// askAnotherOwner handles the case that R replicas have answered, but may not decide the result. It returns a full
// read for the next uncontacted owner of a set that awaits one, unless a read that is not yet overdue is in flight.
func (g *Get) askAnotherOwner() []Action {
	answered := (*replicaRead).countsTowardQuorum
	if g.verdict != ReadPending || !g.sets.satisfied(g.countPerSet(answered)) ||
		g.anyReplica(func(p *replicaRead) bool { return p.readInFlight && !p.slow }) {
		return nil
	}
	next := g.nextCandidate(g.setsAwaitingOwners(answered), ^firstNReplicas(g.plan.NumOwners))
	if next < 0 {
		return nil
	}
	return []Action{g.startRead(next, ReadFull)}
}
