package register

import (
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/base/invariants"
)

// Ballot identifies one proposal of a coordinator.
type Ballot = causal.Ballot

// Register is an acceptor's state for one item. The zero value is an item that the owner has never
// seen.
type Register[V any] struct {
	// Promised is the lowest ballot that the owner may accept.
	Promised Ballot
	// Accepted is the ballot of Value, or zero if there is no value.
	Accepted Ballot
	// StoredWithoutVote is true if Value arrived through Learn (for example, by repair) when the
	// owner might already have promised a higher ballot. Voting for Value could break that promise,
	// so the owner stores Value but does not count toward a quorum for it.
	StoredWithoutVote bool
	Value             V
}

// Prepare tries to promise ballot b and reports whether it did.
//
// Ballot numbers are timestamps. closedTS is the timestamp up to which the owner accepts no new
// writes. The owner may have discarded its promises up to that time, so it rejects every ballot at
// or below closedTS.
func (r *Register[V]) Prepare(b Ballot, closedTS uint64) bool {
	if b.Number <= closedTS || b.Compare(r.Promised) <= 0 {
		return false
	}
	r.Promised = b
	return true
}

// Accept tries to accept a value at ballot b and reports whether the owner has voted for it.
// Accepting b also promises b.Next(). Accept is idempotent. See Prepare for closedTS.
func (r *Register[V]) Accept(b Ballot, value V, closedTS uint64) bool {
	if b == r.Accepted && !r.StoredWithoutVote {
		return true
	}
	if b.Number <= closedTS || b.Compare(r.Promised) < 0 {
		return false
	}
	if invariants.Enabled && !r.StoredWithoutVote && b.Compare(r.Accepted) < 0 {
		invariants.Failf("the vote for ballot %v is replaced by one for the lower ballot %v", r.Accepted, b)
	}
	*r = Register[V]{Promised: b.Next(), Accepted: b, Value: value}
	return true
}

// Learn merges a register received through repair, hinted handoff or range streaming, and reports
// whether it was newer. A newer value is stored regardless of promises, so that replicas converge,
// but it is marked StoredWithoutVote if Accept would have rejected it.
func (r *Register[V]) Learn(from Register[V], closedTS uint64) bool {
	if from.Accepted.Compare(r.Accepted) <= 0 {
		return false
	}
	r.Accepted, r.Value = from.Accepted, from.Value
	r.StoredWithoutVote = from.Accepted.Number <= closedTS || from.Accepted.Compare(r.Promised) < 0
	if !r.StoredWithoutVote {
		r.Promised = from.Accepted.Next()
	}
	return true
}
