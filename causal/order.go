package causal

import "cmp"

// Ballot identifies a CASPaxos proposal for a linearizable item. Actor identifies the proposer, and
// breaks ties between equal numbers. Each process generates a new Actor when it starts.
type Ballot struct{ Number, Actor uint64 }

// Compare orders ballots by Number, and then by proposer ID (Actor).
func (b Ballot) Compare(o Ballot) int {
	return cmp.Or(cmp.Compare(b.Number, o.Number), cmp.Compare(b.Actor, o.Actor))
}

// Next returns the same proposer's next ballot. An acceptor that accepts b implicitly promises
// b.Next(), so the proposer can skip the prepare phase on its next write.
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
	// NewestEvictedMillis is the timestamp, in Unix milliseconds, of the newest request ID evicted
	// from the version to limit its size. Only IDs that could still be retried count (see
	// RetryWindow). It is 0 if there is none.
	NewestEvictedMillis int64
	// NewestRetriedMillis is the timestamp, in Unix milliseconds, of the newest request ID that was
	// applied or rejected on a retry, or 0 if there is none. The delayed first attempt of such a
	// request may still arrive; see [State.LookupRequest].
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

// gcTimestamp returns the time at which v last changed, for garbage collection. That is the latest
// of the dot's timestamp, the ballot number (also a timestamp) and the last change of the
// transaction lock.
//
// The dot alone is not enough. When a linearizable item records a rejected conditional write, only
// the ballot advances. The rejected request ID must still be kept for as long as it can be retried.
func (v *Version) gcTimestamp() HLC {
	return max(v.Dot.HLC, HLC(v.ballot().Number), v.transactionMeta().Changed)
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
