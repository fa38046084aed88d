package coordinator

import (
	"errors"
	"fmt"
	"strings"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator/quorum"
)

// Kinds of quorum failure. A QuorumError matches ErrQuorum and its Kind under errors.Is.
var (
	ErrQuorum = errors.New("quorum not reached")
	// ErrTooFewLiveReplicas means that too few replicas are live. Nothing was written.
	ErrTooFewLiveReplicas = errors.New("rejected: too few replicas are live")
	// ErrOutcomeUnknown means that too few replicas acknowledged a write. The write may still take
	// effect.
	ErrOutcomeUnknown = errors.New("outcome unknown: too few replicas acknowledged the write")
	// ErrWriteBackFailed means that a read could not write its result back to enough owners, so a
	// later read might miss it.
	ErrWriteBackFailed = errors.New("read repair could not write the item's newest version to enough replicas")
	// ErrTooFewResponses means that too few replicas answered a read.
	ErrTooFewResponses = errors.New("too few replicas responded")
	// ErrTooFewOwners means that enough replicas could answer a read, but too few of them are owners with all their
	// data. The read cannot tell whether its result lacks anything.
	ErrTooFewOwners = errors.New("too few owners answered to confirm that nothing is missing")
	// ErrNotCoordinator means that this node may not coordinate writes to the item. Route returns
	// the nodes that may.
	ErrNotCoordinator = errors.New("this node is not an eligible coordinator for the item")
)

// Additional errors of writes to linearizable buckets. The failed attempt had no effect, but an
// earlier attempt may have had one.
var (
	// ErrRequestIDExpired means that the request ID is too old to be deduplicated.
	ErrRequestIDExpired = errors.New("the request id is too old to determine whether an earlier attempt took effect")
	// ErrQueueFull means that too many changes to one item are queued on this node.
	ErrQueueFull = errors.New("too many writes are queued for this item")
)

// ClosedTimestampError means that a replica rejected a new version because its timestamp is too
// old. Each replica has a closed timestamp, and has promised to reject new writes at or below it.
// The coordinator must create the version again with a timestamp above ClosedTimestamp.
type ClosedTimestampError struct {
	ClosedTimestamp causal.HLC
	Err             error
}

// Error returns the replica's message.
func (e *ClosedTimestampError) Error() string { return e.Err.Error() }

// Unwrap returns the replica's error.
func (e *ClosedTimestampError) Unwrap() error { return e.Err }

// CannotAcceptProposalError is returned by Replicas.Vote if an owner cannot accept a proposal
// from any coordinator, for example because its disk is full.
type CannotAcceptProposalError struct{ Err error }

// Error returns the owner's message.
func (e *CannotAcceptProposalError) Error() string { return e.Err.Error() }

// Unwrap returns the owner's error.
func (e *CannotAcceptProposalError) Unwrap() error { return e.Err }

// AbortRequestError is returned by Replicas.Read or Replicas.Range to fail the whole request, regardless
// of the other replicas' answers. The request returns Err immediately.
type AbortRequestError struct{ Err error }

// Error returns the message of Err.
func (e *AbortRequestError) Error() string { return e.Err.Error() }

// Unwrap returns Err.
func (e *AbortRequestError) Unwrap() error { return e.Err }

// NodeFailure pairs a node with the error that it contributed to a failed quorum.
type NodeFailure struct {
	Node string
	Err  error
}

// QuorumError reports a failed quorum, with the counts and the replicas' errors.
type QuorumError struct {
	Op   string // "put", "delete", "change", "get", "range", "restore"
	Kind error  // one of the kinds of quorum failure, such as ErrOutcomeUnknown
	quorum.Count
	// Datacenter is the datacenter that Count refers to, if the consistency level is
	// per-datacenter.
	Datacenter string
	Causes     []NodeFailure
	// Err is the context's error if the deadline ended the request, or another underlying cause.
	Err error
}

// Error formats the kind, the counts and the causes.
func (e *QuorumError) Error() string {
	if errors.Is(e.Err, errNotCompleted) {
		return fmt.Sprintf("%s: outcome unknown: %v", e.Op, e.Err)
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%s: %v (", e.Op, e.Kind)
	if e.Datacenter != "" {
		fmt.Fprintf(&b, "datacenter %s: ", e.Datacenter)
	}
	fmt.Fprintf(&b, "required %d, received %d, live %d)", e.Required, e.Received, e.Live)
	if e.mayDoWithOneOwner() {
		b.WriteString("; -r one accepts the answer of one owner")
	}
	for _, c := range e.Causes {
		fmt.Fprintf(&b, "; %s: %v", c.Node, c.Err)
	}
	if e.Err != nil {
		fmt.Fprintf(&b, "; %v", e.Err)
	}
	return b.String()
}

// mayDoWithOneOwner reports whether the request lacks only further owners. Index queries and the listings of range
// deletes are always strict, so they lack live replicas instead.
func (e *QuorumError) mayDoWithOneOwner() bool {
	isPage := e.Op == "range" || e.Op == indexQueryOpName
	return e.Required > 1 && (e.Kind == ErrTooFewOwners || e.Kind == ErrTooFewLiveReplicas && isPage && e.Live > 0)
}

// Is reports whether target is ErrQuorum or e.Kind.
func (e *QuorumError) Is(target error) bool { return target == ErrQuorum || target == e.Kind }

// Unwrap returns Err.
func (e *QuorumError) Unwrap() error { return e.Err }
