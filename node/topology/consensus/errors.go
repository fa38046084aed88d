package consensus

import (
	"errors"
	"fmt"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/protocol/paxos"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// Sentinel errors for errors.Is. The detailed errors of this package wrap them.
var (
	// ErrProposalLost means that a different epoch was chosen for the proposed number.
	ErrProposalLost = errors.New("a competing proposal was committed for this ring epoch")
	// ErrNoMajority means that too few acceptors are alive.
	ErrNoMajority = errors.New("a majority of members is not available")
	// ErrOutcomeUnknown means that the epoch may have been chosen, or may still be chosen.
	ErrOutcomeUnknown = errors.New("the ring epoch may or may not have been committed")
	// ErrInvalidRequest means that a peer's message is malformed or invalid.
	ErrInvalidRequest = errors.New("invalid message in a ring epoch proposal")
	// ErrAbstains means that this node does not vote because its disk may have been rolled back.
	ErrAbstains = errors.New("this node cannot vote on ring epochs because it may have lost its Paxos state; it will resume voting after the other members have committed new epochs")
	// ErrAcceptorStopped means that this node failed to save its Paxos state. It no longer votes,
	// because it cannot know which promises are on disk.
	ErrAcceptorStopped = errors.New("this node has stopped voting on ring epochs")
	// ErrClosed means that the node is shutting down.
	ErrClosed = errors.New("the node is stopping")
)

var (
	errSuperseded = errors.New("the ring is already at a later epoch")
	errNoProposer = errors.New("no live member is currently eligible to propose a ring epoch")
)

// ProposalLostError reports the epoch that was chosen instead of the proposed one.
type ProposalLostError struct {
	Epoch  uint64 // the contested epoch number
	Winner *ring.Epoch
}

func (e *ProposalLostError) Error() string {
	winner := fmt.Sprintf("a stable ring with layout version %d", e.Winner.Base.Version())
	if e.Winner.Joint() {
		winner = fmt.Sprintf("a rebalance from layout version %d to version %d",
			e.Winner.Base.Version(), e.Winner.Next.Version())
	}
	return fmt.Sprintf("epoch %d: %v (%s); check the state of the ring, and repeat the change if it is still needed",
		e.Epoch, ErrProposalLost, winner)
}

// Unwrap makes a ProposalLostError match ErrProposalLost.
func (e *ProposalLostError) Unwrap() error { return ErrProposalLost }

// NoMajorityError reports that a proposal was not sent because too few acceptors are alive.
type NoMajorityError struct {
	Epoch uint64 // the proposed epoch number
	// Members is the number of voting members, Required is the number that forms a majority, and
	// Live is the number that are alive.
	Required, Live, Members int
}

func (e *NoMajorityError) Error() string {
	return fmt.Sprintf("epoch %d: %v: %d of %d members must be alive, but only %d are alive; nothing was changed",
		e.Epoch, ErrNoMajority, e.Required, e.Members, e.Live)
}

// Unwrap makes a NoMajorityError match ErrNoMajority.
func (e *NoMajorityError) Unwrap() error { return ErrNoMajority }

// outcomeUnknownError returns an ErrOutcomeUnknown for the proposal of the given epoch number. err is
// the timeout or failure that hid the outcome.
func outcomeUnknownError(number uint64, err error) error {
	return fmt.Errorf("epoch %d: %w: %w; check the state of the ring (it is safe to repeat the change)",
		number, ErrOutcomeUnknown, err)
}

// invalidRequestf returns an ErrInvalidRequest for a peer's message that was rejected without any
// state change.
func invalidRequestf(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrInvalidRequest, fmt.Sprintf(format, args...))
}

// RPCError converts an error of the Paxos acceptor to an RPC error for a peer.
func RPCError(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, ErrInvalidRequest), errors.Is(err, paxos.ErrInvalidRequest):
		return rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT, "%v", err)
	case errors.Is(err, ErrAbstains), errors.Is(err, ErrAcceptorStopped), errors.Is(err, paxos.ErrInvalidConfig),
		errors.Is(err, metadata.ErrNotBootstrapped):
		return rpcerr.NotReady("%v", err)
	}
	return rpcerr.From(err)
}
