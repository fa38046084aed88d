package paxos

import (
	"bytes"

	"github.com/starling-db/starling/ring"
)

// Action is an operation that the caller must perform for a proposer.
type Action uint8

// Actions. The comments refer to the fields of [Step].
const (
	// Wait means wait for more replies or the timeout.
	Wait Action = iota
	// Prepare means send a prepare request for Ballot to each node in To.
	Prepare
	// Accept means send an accept request for Ballot and Value to each node in To.
	Accept
	// SendDecision means that the acceptors in To are behind. Send them the value chosen in the
	// previous Paxos instance, and keep waiting.
	SendDecision
	// BackOff means that the attempt failed. Pause and then call Start again, unless a late reply
	// finishes the proposer first. Ballot is the preempting ballot, or zero after a timeout.
	BackOff
	// Chosen means that Value is decided and should be announced to all acceptors.
	Chosen
	// CatchUp means that the instance was decided, but the acceptor no longer has its value. The
	// caller must catch up by other means.
	CatchUp
)

func (a Action) String() string {
	names := [...]string{"wait", "prepare", "accept", "teach", "back off", "chosen", "outdated"}
	if int(a) < len(names) {
		return names[a]
	}
	return "unknown action"
}

// Step describes what the caller must do next for a proposer. The zero value means [Wait]. In a
// [Chosen] step, IsOwnValue reports whether Value equals the value passed to [NewProposer].
type Step struct {
	Action     Action
	To         []ring.NodeID
	Ballot     Ballot
	Value      []byte
	IsOwnValue bool
}

type phase uint8

const (
	phaseIdle         phase = iota // between attempts
	phaseLocalPrepare              // awaiting the local acceptor's promise before contacting others
	phasePreparing
	phaseAccepting
	phaseDone
)

// Proposer is the state machine that tries to get a value chosen in one Paxos instance. If it finds
// that another proposer's value was already accepted, it proposes that value instead. This
// completes the work of a proposer that crashed.
type Proposer struct {
	self     ring.NodeID
	instance Instance
	ownValue []byte // the value passed to NewProposer

	phase           phase
	ballot          Ballot
	highestSeen     Ballot // highest ballot seen in a rejection
	promiseVotes    voteCounter
	acceptVotes     voteCounter
	highestAccepted Ballot // highest accepted ballot in this attempt's promises
	// value is the value to propose: the value of highestAccepted if there is one, else ownValue.
	value []byte
}

// NewProposer returns a proposer of value on node self, which must be an acceptor of the instance.
// The proposer retains value.
func NewProposer(self ring.NodeID, in Instance, value []byte) (*Proposer, error) {
	if !in.HasAcceptor(self) {
		return nil, invalidConfigError(in.number,
			"node %v is not an acceptor; only acceptors may propose, because they persist the ballots they have used",
			self)
	}
	if reason := invalidValueReason(value); reason != "" {
		return nil, invalidConfigError(in.number, "%s", reason)
	}
	return &Proposer{self: self, instance: in, ownValue: value}, nil
}

// Start begins an attempt with a ballot higher than any that the proposer has used or seen. It
// abandons any attempt in progress, and does nothing once the proposer has finished.
func (p *Proposer) Start() Step {
	if p.phase == phaseDone {
		return Step{}
	}
	p.phase = phaseLocalPrepare
	p.ballot = Ballot{Counter: max(p.ballot.Counter, p.highestSeen.Counter) + 1, Node: p.self}
	p.promiseVotes, p.acceptVotes = newVoteCounter(p.instance), newVoteCounter(p.instance)
	p.highestAccepted, p.value = Ballot{}, p.ownValue
	return Step{Action: Prepare, To: []ring.NodeID{p.self}, Ballot: p.ballot}
}

// OnTimeout abandons the current attempt, if any, and returns a [BackOff] step.
func (p *Proposer) OnTimeout() Step {
	if p.phase == phaseIdle || p.phase == phaseDone {
		return Step{}
	}
	p.phase = phaseIdle
	return Step{Action: BackOff}
}

// Handle processes an acceptor's reply. Replies may be late, duplicated or from an earlier attempt.
func (p *Proposer) Handle(from ring.NodeID, r Reply) Step {
	index := p.instance.index(from)
	if p.phase == phaseDone || index < 0 || r.Instance != p.instance.number {
		return Step{}
	}
	switch r.Kind {
	case Promised:
		if r.Ballot == p.ballot {
			return p.onPromise(index, r)
		}
	case Accepted:
		// An acceptance counts even if the attempt has been abandoned.
		if r.Ballot == p.ballot {
			p.acceptVotes.add(index)
			if p.acceptVotes.count >= p.instance.Majority() {
				return p.finish(p.value)
			}
		}
	case Rejected:
		return p.onRejection(from, r.Ballot)
	case Decided:
		return p.finish(r.Value)
	case InstanceObsolete:
		p.phase = phaseDone
		return Step{Action: CatchUp}
	case AcceptorBehind:
		return Step{Action: SendDecision, To: []ring.NodeID{from}}
	}
	return Step{}
}

func (p *Proposer) onPromise(index int, r Reply) Step {
	isLocalPromise := p.phase == phaseLocalPrepare && p.instance.acceptors[index] == p.self
	if !isLocalPromise && p.phase != phasePreparing {
		return Step{}
	}
	p.promiseVotes.add(index)
	if r.AcceptedBallot.Compare(p.highestAccepted) > 0 {
		p.highestAccepted, p.value = r.AcceptedBallot, r.Value
	}
	if p.promiseVotes.count >= p.instance.Majority() {
		p.phase = phaseAccepting
		return Step{Action: Accept, To: p.instance.acceptors, Ballot: p.ballot, Value: p.value}
	}
	if isLocalPromise {
		p.phase = phasePreparing
		return Step{Action: Prepare, To: p.otherAcceptors(), Ballot: p.ballot}
	}
	return Step{}
}

// onRejection handles an acceptor's rejection. If a higher ballot has preempted the attempt, the
// proposer backs off. The exception is a rejection by the local acceptor before any other acceptor
// was asked. That only shows that the ballot counter was too low, so the next attempt starts at
// once.
func (p *Proposer) onRejection(from ring.NodeID, promised Ballot) Step {
	if promised.Compare(p.highestSeen) > 0 {
		p.highestSeen = promised
	}
	switch {
	case p.phase == phaseLocalPrepare && from == p.self && promised.Compare(p.ballot) >= 0:
		return p.Start()
	case promised.Compare(p.ballot) > 0 && p.phase != phaseIdle:
		p.phase = phaseIdle
		return Step{Action: BackOff, Ballot: promised}
	}
	return Step{}
}

// finish reports the chosen value. The proposer ignores all later replies.
func (p *Proposer) finish(value []byte) Step {
	p.phase = phaseDone
	return Step{Action: Chosen, Value: value, IsOwnValue: bytes.Equal(value, p.ownValue)}
}

func (p *Proposer) otherAcceptors() []ring.NodeID {
	var others []ring.NodeID
	for _, id := range p.instance.acceptors {
		if id != p.self {
			others = append(others, id)
		}
	}
	return others
}
