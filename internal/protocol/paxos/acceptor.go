package paxos

import (
	"bytes"
	"fmt"

	"github.com/starling-db/starling/ring"
)

// Acceptor is the state machine of a Paxos acceptor. Paxos instances are numbered, and the acceptor
// votes in only one at a time, called the open instance. That is the first instance whose decision
// the acceptor has not learned. To vote in a later instance, it must first learn the decisions that
// it missed. It retains only the most recent decision.
//
// Replies from Prepare and Accept are valid only once the Record returned with them is durable; see
// the package documentation.
type Acceptor struct {
	self             ring.NodeID
	openInstance     Instance
	lastDecidedValue []byte // value chosen in the previous instance
	record           Record // promise and accepted value in openInstance; zero until the first promise
}

// NewAcceptor returns the acceptor for node self. open is the instance to vote in; the node must
// know that all earlier instances are decided. last is the value chosen in the previous instance. r
// is the acceptor's persisted record, or zero.
//
// If r is from an earlier instance, it is obsolete and is ignored. If r is from a later instance,
// the node must have lost decisions, and NewAcceptor returns an error.
func NewAcceptor(self ring.NodeID, open Instance, last []byte, r Record) (*Acceptor, error) {
	if r.Instance > open.number {
		return nil, invalidConfigError(open.number,
			"the acceptor state on disk is for Paxos instance %d, but the decisions of earlier instances are missing; fetch those decisions from other nodes first",
			r.Instance)
	}
	if r.Instance < open.number {
		r = Record{}
	}
	return &Acceptor{self: self, openInstance: open, lastDecidedValue: last, record: r}, nil
}

// Prepare handles a phase 1 request for a promise to reject ballots below b. If the returned record
// is not nil, the caller must persist it before sending the reply.
//
// A duplicate request gets the same promise, so a lost reply is harmless. However, a duplicate from
// this node's own proposer is rejected. A proposer sends each ballot to its local acceptor exactly
// once. A duplicate therefore means that the ballot was already used before a restart, possibly for
// another value.
func (a *Acceptor) Prepare(instance uint64, b Ballot) (Reply, *Record, error) {
	if reply, done, err := a.checkRequest(instance, b); done {
		return reply, nil, err
	}
	if c := b.Compare(a.record.Promised); c < 0 || c == 0 && b.Node == a.self {
		return a.rejection(), nil, nil
	}
	a.record.Instance, a.record.Promised = instance, b
	reply := Reply{Kind: Promised, Instance: instance, Ballot: b, AcceptedBallot: a.record.Accepted,
		Value: a.record.Value}
	return reply, a.recordToPersist(), nil
}

// Accept handles a phase 2 request to accept value at ballot b. If the returned record is not nil,
// the caller must persist it before sending the reply. The acceptor retains value.
func (a *Acceptor) Accept(instance uint64, b Ballot, value []byte) (Reply, *Record, error) {
	if reply, done, err := a.checkRequest(instance, b); done {
		return reply, nil, err
	}
	if reason := invalidValueReason(value); reason != "" {
		return Reply{}, nil, invalidRequest(instance, b, "%s", reason)
	}
	if b.Compare(a.record.Promised) < 0 {
		return a.rejection(), nil, nil
	}
	if b == a.record.Accepted && !bytes.Equal(value, a.record.Value) {
		return Reply{}, nil, invalidRequest(instance, b,
			"a different value was already accepted at this ballot; the proposer reused the ballot")
	}
	a.record = Record{Instance: instance, Promised: b, Accepted: b, Value: value}
	return Reply{Kind: Accepted, Instance: instance, Ballot: b}, a.recordToPersist(), nil
}

// RecordDecision advances the acceptor to the instance next and discards its current Record. value
// is the value chosen in the preceding instance. The caller must already have persisted that
// decision. The call has no effect if the acceptor is already at or past next.
func (a *Acceptor) RecordDecision(next Instance, value []byte) {
	if next.number > a.openInstance.number {
		a.openInstance, a.lastDecidedValue, a.record = next, value, Record{}
	}
}

// OpenInstance returns the instance in which the acceptor currently votes.
func (a *Acceptor) OpenInstance() Instance { return a.openInstance }

// AcceptedValue returns the value accepted in the Paxos instance in which the acceptor currently
// votes, or nil. The caller must not modify it.
func (a *Acceptor) AcceptedValue() []byte {
	if a.record.Accepted.IsZero() {
		return nil
	}
	return a.record.Value
}

// checkRequest handles requests that are invalid or are not for the open instance. If done is true,
// the caller must return reply and err without voting.
func (a *Acceptor) checkRequest(instance uint64, b Ballot) (reply Reply, done bool, err error) {
	invalid := func(format string, args ...any) (Reply, bool, error) {
		return Reply{}, true, invalidRequest(instance, b, format, args...)
	}
	open := a.openInstance.number
	switch {
	case instance == 0:
		return invalid("instance numbers start at 1")
	case instance == open-1:
		return Reply{Kind: Decided, Instance: instance, Value: a.lastDecidedValue, OpenInstance: open}, true, nil
	case instance < open:
		return Reply{Kind: InstanceObsolete, Instance: instance, OpenInstance: open}, true, nil
	case instance > open:
		return Reply{Kind: AcceptorBehind, Instance: instance, OpenInstance: open}, true, nil
	case b.Counter == 0 || b.Counter > maxBallotCounter:
		return invalid("the ballot counter must be between 1 and %d", uint64(maxBallotCounter))
	case !a.openInstance.HasAcceptor(b.Node):
		return invalid("the proposer is not an acceptor of this instance")
	case !a.openInstance.HasAcceptor(a.self):
		return invalid("node %v is not an acceptor of this instance", a.self)
	}
	return Reply{}, false, nil
}

func (a *Acceptor) rejection() Reply {
	return Reply{Kind: Rejected, Instance: a.openInstance.number, Ballot: a.record.Promised}
}

// recordToPersist returns a copy of the current record. Prepare and Accept return the record even
// for a duplicate request, because the write for the original request may not be durable yet.
func (a *Acceptor) recordToPersist() *Record {
	r := a.record
	return &r
}

// invalidValueReason returns the reason why value is invalid, or "" if it is valid.
func invalidValueReason(value []byte) string {
	if len(value) == 0 || len(value) > MaxValueBytes {
		return fmt.Sprintf("invalid value size: got %d bytes, must be 1 to %d", len(value), MaxValueBytes)
	}
	return ""
}
