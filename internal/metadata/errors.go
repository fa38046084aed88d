package metadata

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Sentinel errors for errors.Is. The detailed errors of this package match them.
var (
	// ErrNotBootstrapped means that this node does not belong to a cluster yet.
	ErrNotBootstrapped = errors.New("this node is not in a cluster yet")
	// ErrNotMember means that cluster metadata received from a peer does not list this node as a
	// member.
	ErrNotMember = errors.New("this node is not a member of the cluster")
	// ErrConflict means that two copies of the cluster metadata differ in an immutable field.
	ErrConflict = errors.New("conflicting cluster metadata")
	// ErrMalformed means that cluster metadata cannot be decoded or is invalid.
	ErrMalformed = errors.New("malformed cluster metadata")
	// ErrInvalidBucketSettings means that a request contains invalid bucket settings.
	ErrInvalidBucketSettings = errors.New("invalid bucket settings")
	// ErrUnknownBucket means that no bucket has the given name.
	ErrUnknownBucket = errors.New("unknown bucket")
	// ErrBucketExists means that the bucket already exists with different settings.
	ErrBucketExists = errors.New("the bucket already exists with different settings")
	// ErrContended means that a request to create, change or drop a bucket ran out of attempts.
	// An attempt may still take effect later, so the outcome is unknown.
	ErrContended = errors.New("the request repeatedly conflicted with concurrent requests for the bucket; try again")
	// ErrEpochPending means that the next epoch is being chosen or has not reached all nodes yet.
	ErrEpochPending = errors.New("a topology change is being committed; try again")
	// ErrNoMajority means that too few members persisted a change.
	ErrNoMajority = errors.New("a majority of members is not available")

	// errSuperseded means that another member had a newer entry for the bucket. This node has
	// merged that entry, so the operation can be retried.
	errSuperseded = errors.New("the bucket was modified by a concurrent request; try again")
)

// ConflictError reports that two copies of the cluster metadata differ in an immutable field. Field
// is "cluster name", "cluster id", "incarnation", "epoch N" or "the ring history".
type ConflictError struct {
	Field         string
	Local, Remote string // the field's values on this node and on the other node
}

func (e *ConflictError) Error() string {
	return fmt.Sprintf("conflicting cluster metadata: %s is %s on this node and %s on the other node; one of the nodes belongs to a different cluster",
		e.Field, e.Local, e.Remote)
}

// Is makes errors.Is(err, ErrConflict) true.
func (e *ConflictError) Is(target error) bool { return target == ErrConflict }

// malformedErrorf returns a formatted error that wraps ErrMalformed.
func malformedErrorf(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrMalformed, fmt.Errorf(format, args...))
}

// InvalidSettingError reports an invalid bucket setting.
type InvalidSettingError struct {
	Bucket, Setting, Reason string
}

func (e *InvalidSettingError) Error() string {
	return fmt.Sprintf("bucket %q: %s %s", e.Bucket, e.Setting, e.Reason)
}

// Is makes errors.Is(err, ErrInvalidBucketSettings) true.
func (e *InvalidSettingError) Is(target error) bool { return target == ErrInvalidBucketSettings }

// MemberError records why a member did not count toward a majority. Node is the member's name.
type MemberError struct {
	Node string
	Err  error
}

// MajorityError reports that a bucket change did not reach a majority of members.
type MajorityError struct {
	// Op is the attempted operation, such as "create bucket".
	Op     string
	Bucket string
	// Members is the number of voting members, and RequiredAcks is the number that forms a
	// majority. ReceivedAcks counts the members that persisted the change, and LiveMembers counts
	// those that were alive.
	RequiredAcks, ReceivedAcks, LiveMembers, Members int
	// NotAttempted is true if the change was not attempted because too few members were alive.
	// Otherwise the outcome is unknown, because the change may still spread from the members that
	// stored it.
	NotAttempted bool
	Causes       []MemberError // the errors of individual members

	numReplies int // members that answered a request to reserve the bucket's name, yes or no
}

func (e *MajorityError) Error() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s %q: ", e.Op, e.Bucket)
	if e.NotAttempted {
		fmt.Fprintf(&b, "%d of %d members must be alive, but only %d are alive; nothing was changed",
			e.RequiredAcks, e.Members, e.LiveMembers)
		return b.String()
	}
	fmt.Fprintf(&b, "the change was stored on only %d members, but must be stored on %d of the %d members (%d are alive); the change may still take effect, and it is safe to try again",
		e.ReceivedAcks, e.RequiredAcks, e.Members, e.LiveMembers)
	for _, c := range e.Causes {
		fmt.Fprintf(&b, "; %s: %v", c.Node, c.Err)
	}
	return b.String()
}

// awaitsEpoch reports whether a member responded, but did not count because of a topology change.
func (e *MajorityError) awaitsEpoch() bool {
	return slices.ContainsFunc(e.Causes, func(c MemberError) bool { return errors.Is(c.Err, ErrEpochPending) })
}

// Is makes errors.Is(err, ErrNoMajority) true.
func (e *MajorityError) Is(target error) bool { return target == ErrNoMajority }

// PendingReservationsError reports that an epoch should not be accepted yet, because the listed
// buckets are still being created: their names are reserved, but their entries are not committed.
type PendingReservationsError struct {
	Buckets []string
	// Reservations holds the encoded entries of those buckets. Pass it to
	// Catalog.ResolveReservations to finish creating them.
	Reservations []byte
}

func (e *PendingReservationsError) Error() string {
	return fmt.Sprintf("the topology cannot change yet because %d buckets are still being created: %q",
		len(e.Buckets), e.Buckets)
}
