package register

import "github.com/starling-db/starling/causal"

// Decision is the result of evaluating a conditional write against the item's current value.
type Decision uint8

const (
	// Refuse means that the write's condition is false, so the value stays unchanged.
	Refuse Decision = iota
	// RecordRefusal is like Refuse, but for a retried write. An earlier attempt may still be in
	// flight, and must not take effect after the client is told of the refusal. The Evaluator
	// therefore returns a value that records the refusal, and that value must be committed.
	RecordRefusal
	// Apply means that the write's condition holds, and the Evaluator's new value must be
	// committed.
	Apply
	// AlreadyApplied and AlreadyRefused mean that an earlier attempt of this request was applied or
	// refused, according to the request IDs recorded in the current value.
	AlreadyApplied
	AlreadyRefused
)

// Evaluator checks a conditional write against base, the item's current value, and returns the
// decision and the new value. empty is true if no owner in the quorum has a value. isRetry is true
// if an earlier attempt of the write may still take effect. In that case, a false condition must
// yield RecordRefusal instead of Refuse.
type Evaluator[V any] func(base V, empty, isRetry bool) (Decision, V)

// QuorumFunc reports whether the owners for which counted returns true form a majority. During a
// rebalance, they must include a majority of both the old and the new owners.
type QuorumFunc func(counted func(replica int) bool) bool

// Message is a request that the coordinator broadcasts to all owners.
type Message[V any] struct {
	Kind   MessageKind
	Ballot Ballot
	Value  V
}

// MessageKind is the type of a Message.
type MessageKind uint8

const (
	// NoMessage means that there is nothing to send.
	NoMessage MessageKind = iota
	// Query reads the register without modifying it.
	Query
	// Prepare and Accept are the two phases of Paxos; see Register.Prepare and Register.Accept.
	Prepare
	Accept
)

// Reply is an owner's response to a Paxos message: whether it granted the request, and its
// acceptor state for the item (see Register).
type Reply[V any] struct {
	Granted bool
	Register[V]
	// LowWatermark and GCThreshold are the owner's low watermark and tombstone GC threshold for the
	// item's partition, as in a causal.State. Zero means unknown.
	LowWatermark, GCThreshold causal.HLC
}

// PreparedBallot lets a coordinator skip the prepare phase of its next write to an item. It holds a
// ballot that a quorum has already promised, and the item's value at the time of that promise. It
// may be used only once, and only by the same process in the same ring epoch.
type PreparedBallot[V any] struct {
	Epoch  uint64
	Ballot Ballot
	Value  V
	Empty  bool // the item had no value on the owners that promised Ballot
}

// Step is the coordinator's next action. The zero value means to wait for more answers.
type Step[V any] struct {
	// Send is the message to broadcast to all owners. Once it is sent, the coordinator must discard
	// late answers to earlier messages instead of passing them to Proposer.OnReply.
	Send Message[V]
	// Retry reports that the attempt failed. The coordinator starts another after a backoff.
	Retry bool
	// Done reports that the operation is complete, with the final Decision and Value.
	Done     bool
	Decision Decision
	Value    V
	// Prepared, if not nil, lets the next write to the item skip the prepare phase.
	Prepared *PreparedBallot[V]
}

// Proposer is the proposer's state machine for one write to an item. It can carry a batch of queued
// writes if the Evaluator applies them in sequence.
type Proposer[V any] struct {
	evaluate Evaluator[V]
	isQuorum QuorumFunc
	// isRetry reports that an earlier attempt, by any coordinator, may still take effect.
	isRetry bool

	epoch    uint64 // ring epoch of the current attempt
	ballot   Ballot
	phase    MessageKind // kind of the last message sent: Prepare or Accept
	value    V           // the proposed value
	decision Decision
	replies  map[int]Reply[V] // answers to the last message, by replica index
}

// NewProposer returns a Proposer. isRetry reports that the request was sent before, to any node.
func NewProposer[V any](evaluate Evaluator[V], isRetry bool) *Proposer[V] {
	return &Proposer[V]{evaluate: evaluate, isRetry: isRetry}
}

// Begin starts an attempt in the given ring epoch. prepared is optional and may let the attempt
// skip the prepare phase; the caller must not give it to any other Proposer. newBallot must return
// a ballot higher than any that this coordinator has generated or observed.
func (c *Proposer[V]) Begin(
	epoch uint64, quorum QuorumFunc, prepared *PreparedBallot[V], newBallot func() Ballot,
) Step[V] {
	c.epoch, c.isQuorum = epoch, quorum
	if prepared != nil && prepared.Epoch == epoch {
		// prepared.Value is stale if another coordinator has written since. Proposing a value
		// derived from it is still safe, because a quorum would then reject the proposal. Refusing
		// the write based on a stale value is not safe, so a refusal falls through to the prepare
		// phase, which reads the current value.
		if decision, value := c.evaluate(prepared.Value, prepared.Empty, c.isRetry); decision != Refuse &&
			decision != RecordRefusal {
			c.ballot = prepared.Ballot
			return c.stepForDecision(decision, value, prepared.Value, prepared.Empty, true)
		}
	}
	c.ballot = newBallot()
	return c.send(Message[V]{Kind: Prepare, Ballot: c.ballot})
}

func (c *Proposer[V]) send(m Message[V]) Step[V] {
	c.phase, c.value, c.replies = m.Kind, m.Value, make(map[int]Reply[V])
	return Step[V]{Send: m}
}

// OnReply processes an owner's answer to the last message.
func (c *Proposer[V]) OnReply(replica int, a Reply[V]) Step[V] {
	if c.replies[replica].Granted {
		return Step[V]{} // duplicate answer
	}
	c.replies[replica] = a
	granted := func(replica int) bool { return c.replies[replica].Granted }
	switch {
	case !a.Granted && !c.quorumPossible(granted):
		return Step[V]{Retry: true}
	case !c.isQuorum(granted):
		return Step[V]{}
	case c.phase == Accept:
		return Step[V]{
			Done: true, Decision: c.decision, Value: c.value,
			Prepared: &PreparedBallot[V]{Epoch: c.epoch, Ballot: c.ballot.Next(), Value: c.value},
		}
	}
	best, agreed := highestAccepted(c.replies, granted, c.isQuorum)
	decision, value := c.evaluate(best.Value, best.Accepted.IsZero(), c.isRetry)
	return c.stepForDecision(decision, value, best.Value, best.Accepted.IsZero(), agreed)
}

// quorumPossible reports whether the owners that have not rejected the message can form a quorum.
func (c *Proposer[V]) quorumPossible(granted func(int) bool) bool {
	return c.isQuorum(func(replica int) bool {
		_, answered := c.replies[replica]
		return !answered || granted(replica)
	})
}

// stepForDecision returns the coordinator's next action once the write's condition is evaluated.
// base is the item's current value, empty reports that it has none, and value is the new value.
// agreed is true if a quorum has accepted base.
func (c *Proposer[V]) stepForDecision(decision Decision, value, base V, empty, agreed bool) Step[V] {
	if c.decision = decision; decision == Apply || decision == RecordRefusal {
		// Even if this attempt fails, an owner may store the proposal and another coordinator may
		// complete it. Later attempts must therefore count as retries.
		c.isRetry = true
		return c.send(Message[V]{Kind: Accept, Ballot: c.ballot, Value: value})
	}
	if agreed {
		return Step[V]{
			Done: true, Decision: decision, Value: base,
			Prepared: &PreparedBallot[V]{Epoch: c.epoch, Ballot: c.ballot, Value: base, Empty: empty},
		}
	}
	// No quorum is known to have accepted base, the value that was read. Write it back before a
	// client observes it.
	return c.send(Message[V]{Kind: Accept, Ballot: c.ballot, Value: base})
}

// highestAccepted returns the answer with the highest accepted ballot. agreed is true if a quorum
// has voted for exactly that ballot. Only owners that satisfy the predicate counted are considered.
// A deleted value whose tombstone was purged counts as no value (see withoutPurgedValue).
func highestAccepted[V any](
	answers map[int]Reply[V], counted func(int) bool, quorum QuorumFunc,
) (best Reply[V], agreed bool) {
	for replica, a := range answers {
		if a = withoutPurgedValue(a, answers); counted(replica) && a.Accepted.Compare(best.Accepted) > 0 {
			best = a
		}
	}
	return best, quorum(func(replica int) bool {
		a, answered := answers[replica]
		a = withoutPurgedValue(a, answers)
		return answered && counted(replica) && !a.StoredWithoutVote && a.Accepted == best.Accepted
	})
}
