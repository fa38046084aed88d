package causal

import "cmp"

// Ballot identifies a CASPaxos proposal for a linearizable item. Each process generates a new Actor
// when it starts.
type Ballot struct{ Number, Actor uint64 }

// Compare orders ballots by number, then by actor.
func (b Ballot) Compare(o Ballot) int {
	return cmp.Or(cmp.Compare(b.Number, o.Number), cmp.Compare(b.Actor, o.Actor))
}

// Next returns the ballot that an acceptor implicitly promises to b's proposer when it accepts b.
func (b Ballot) Next() Ballot { return Ballot{b.Number + 1, b.Actor} }

// IsZero reports whether b is the zero ballot, which no proposal uses.
func (b Ballot) IsZero() bool { return b == Ballot{} }

// PaxosMeta holds the CASPaxos metadata of a version. Only versions of linearizable items have it,
// and such an item has at most one version. It is immutable.
type PaxosMeta struct {
	// Ballot is the ballot at which the version was proposed. A merge keeps the version with the
	// higher ballot, regardless of dots.
	Ballot Ballot
	// FencingToken is the highest fencing token with which the item was written, or 0.
	FencingToken HLC
	// NewestEvictedMillis is the timestamp, in Unix milliseconds, of the newest request ID that was
	// evicted from the version while it could still be retried (see RetryWindow). It is 0 if there
	// is none.
	NewestEvictedMillis int64
	// NewestRetriedMillis is the timestamp, in Unix milliseconds, of the newest request ID that was
	// applied or rejected on a retry rather than on its first attempt, or 0. The first attempt of
	// that request may still arrive.
	NewestRetriedMillis int64
	// RejectedIDs lists the request IDs of the conditional writes whose rejection was recorded, in
	// ascending order.
	RejectedIDs []RequestID
	// Transaction is nil unless a transaction has locked or written the version.
	Transaction *TransactionMeta
}

// Ballot returns the ballot of a linearizable item's version. It returns zero for an empty state or
// another policy.
func (s State) Ballot() Ballot {
	if len(s.Versions) == 0 {
		return Ballot{}
	}
	return s.Versions[0].ballot()
}

// ballot returns the ballot of v, or zero if the item is not linearizable.
func (v *Version) ballot() Ballot {
	if v.Paxos == nil {
		return Ballot{}
	}
	return v.Paxos.Ballot
}

// gcTimestamp returns the timestamp that garbage collection uses for v: the latest of the dot's, the
// ballot's and the lock's. When a linearizable item records a rejected conditional write, only the
// ballot advances, and the rejected request ID must be kept for as long as it can be retried.
func (v *Version) gcTimestamp() HLC {
	return max(v.Dot.HLC, HLC(v.ballot().Number), v.transaction().Changed)
}

// withoutRequestIDs returns o without its retry deduplication state, for use after the retry window
// has passed.
func (o *PaxosMeta) withoutRequestIDs() *PaxosMeta {
	if !o.hasRequestIDs() {
		return o
	}
	return &PaxosMeta{Ballot: o.Ballot, FencingToken: o.FencingToken, Transaction: o.Transaction}
}

// hasRequestIDs reports whether o has any retry deduplication state. o may be nil.
func (o *PaxosMeta) hasRequestIDs() bool {
	return o != nil && (o.NewestEvictedMillis != 0 || o.NewestRetriedMillis != 0 || len(o.RejectedIDs) > 0)
}
