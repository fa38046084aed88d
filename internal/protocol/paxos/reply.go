package paxos

// ReplyKind is the type of an acceptor's reply.
type ReplyKind uint8

// Reply kinds. The comments refer to the fields of [Reply].
const (
	// Promised means that the acceptor will reject ballots below Ballot. AcceptedBallot and Value
	// describe its previously accepted proposal, if any.
	Promised ReplyKind = iota + 1
	// Accepted means that the acceptor accepted the value proposed at Ballot.
	Accepted
	// Rejected means that the acceptor has already promised Ballot, which is normally higher than
	// the requested ballot. The two are equal if the acceptor's own node tries to reuse a ballot
	// from before a restart.
	Rejected
	// Decided means that the instance has already chosen Value.
	Decided
	// InstanceObsolete means that the instance was decided, but the acceptor no longer has its
	// value.
	InstanceObsolete
	// AcceptorBehind means that the acceptor is still at the earlier instance OpenInstance. It
	// cannot vote in the requested instance until it has learned the decisions that it missed.
	AcceptorBehind
)

func (k ReplyKind) String() string {
	names := [...]string{"", "promised", "accepted", "refused", "decided", "past", "behind"}
	if int(k) < len(names) && k > 0 {
		return names[k]
	}
	return "unknown reply kind"
}

// Reply is an acceptor's answer to a proposer.
type Reply struct {
	Kind     ReplyKind
	Instance uint64
	// Ballot is the requested ballot or, in a rejection, the promised ballot.
	Ballot Ballot
	// AcceptedBallot is set in a promise to the highest previously accepted ballot, or zero if
	// there is none.
	AcceptedBallot Ballot
	// Value is the value accepted at AcceptedBallot, or the chosen value. It is shared with the
	// acceptor and must not be modified.
	Value []byte
	// OpenInstance is the number of the instance in which the acceptor currently votes. It is set
	// in Decided, InstanceObsolete and AcceptorBehind replies.
	OpenInstance uint64
}
