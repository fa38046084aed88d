package register

import (
	"cmp"

	"github.com/starling-db/starling/causal"
)

// A read may return a value only if every proposal that can still succeed derives from it. The votes of a majority
// normally prove that. This file has the two exceptions.

// Standing says which of a replica's copies count as votes. It must be read before the copies.
type Standing struct {
	// Settled is the time up to which ballots need no votes. Two watermark rounds prove that:
	//
	//  1. A round with the time T brings each ballot up to T, or a later one, to every owner. Every prepare that
	//     follows the round sees the highest of them.
	//  2. A round whose time is after the end of the first closes the ballots of all earlier prepares, and brings
	//     their proposals to every owner.
	//
	// If a replica has been through both rounds and still holds a ballot up to T, every later proposal derives from it.
	Settled causal.HLC
	// Void is the time up to which this replica's votes prove nothing, because a rebalance has since changed which
	// owners form a majority. A majority of the former owners may have promised a higher ballot without meeting
	// this replica. The replica casts no further votes up to that time.
	Void causal.HLC
}

// Counts reports whether a copy with the ballot b counts as a vote.
func (s Standing) Counts(b Ballot, storedWithoutVote bool) bool {
	return b.Number <= uint64(s.Settled) || !storedWithoutVote && b.Number > uint64(s.Void)
}

// HasVoidVotes reports whether a copy may fail to count although the replica has voted for it.
func (s Standing) HasVoidVotes() bool { return s.Void > s.Settled }

// Under returns the reply to a message of the given kind, as a replica with the standing s must send it.
func (a Reply[V]) Under(s Standing, kind MessageKind) Reply[V] {
	a.StoredWithoutVote = !s.Counts(a.Accepted, a.StoredWithoutVote)
	if kind == Accept && a.StoredWithoutVote { // the replica has repeated a vote that is now void
		a.Granted = false
	}
	return a
}

// KeepsVotes reports whether the votes of an owner that stays remain valid when a rebalance changes the number of owners.
// They do if any majority that consists of such owners was also a majority before.
func KeepsVotes(numOldOwners, numNewOwners int) bool { return numNewOwners/2 >= numOldOwners/2 }

// Round is what the leader of a successful watermark round knows about one partition.
type Round struct {
	// Time is the timestamp that the round has closed.
	Time causal.HLC
	// End is no earlier than any node's clock when the round's repairs were durable on all owners.
	End causal.HLC
	// LastLoss is no earlier than the last time at which an owner may have lost a proposal that it had accepted.
	LastLoss causal.HLC
	// GCThreshold is the lowest GC threshold that an owner had when the round began.
	GCThreshold causal.HLC
}

// Settler derives a partition's settled time from the rounds of one ring epoch. The zero value has seen no round.
type Settler struct {
	firstTime causal.HLC // of the first round
	pending   Round      // the round whose ballots are settled next
}

// OnRound returns the time that is settled on the owners that apply the result of r, or zero.
func (s *Settler) OnRound(r Round) (settled causal.HLC) {
	// A prepare that r has not closed may have seen a proposal that was lost before r could spread it.
	if r.LastLoss > r.Time {
		return 0
	}
	s.firstTime = cmp.Or(s.firstTime, r.Time)
	if r.Time < s.pending.End {
		return 0
	}
	settled, s.pending = s.pending.Time, r
	// A node that an earlier epoch has removed may return with a proposal that no round has seen. That proposal
	// precedes every round of this epoch, so the owners discard it once their GC thresholds have reached the first.
	if r.GCThreshold < s.firstTime {
		return 0
	}
	return settled
}
