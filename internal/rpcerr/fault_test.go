package rpcerr

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/coordinator/quorum"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/transport"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// Errors from lower layers reach clients with a documented reason, even if another node forwards
// them.
func TestErrorsMapToCodeAndReason(t *testing.T) {
	for _, test := range []struct {
		err    error
		code   codes.Code
		reason pb.Reason
	}{
		{&storage.RequestIDTooOldError{}, codes.FailedPrecondition, pb.Reason_REASON_REQUEST_TOO_OLD},
		{&storage.ItemLimitError{}, codes.FailedPrecondition, pb.Reason_REASON_TOO_MANY_SIBLINGS},
		{&storage.HintQuotaError{}, codes.ResourceExhausted, pb.Reason_REASON_HINT_BUDGET},
		{&storage.DiskFullError{FreeBytes: 1, ReserveBytes: 2}, codes.Unavailable, pb.Reason_REASON_DISK_FULL},
		{&storage.FailedError{Cause: errors.New("io")}, codes.Unavailable, pb.Reason_REASON_NOT_READY},
		{&causal.OffsetError{}, codes.FailedPrecondition, pb.Reason_REASON_CLOCK_OFFSET},
		{&causal.ContextError{Problem: "x"}, codes.InvalidArgument, pb.Reason_REASON_INVALID_CONTEXT},
		{&coordinator.QuorumError{Kind: coordinator.ErrTooFewLiveReplicas}, codes.Unavailable,
			pb.Reason_REASON_QUORUM_UNAVAILABLE},
		{&coordinator.QuorumError{Kind: coordinator.ErrOutcomeUnknown,
			Count: quorum.Count{Required: 2, Received: 1}}, codes.Unavailable, pb.Reason_REASON_OUTCOME_UNKNOWN},
		{&coordinator.QuorumError{Kind: coordinator.ErrTooFewOwners}, codes.Unavailable,
			pb.Reason_REASON_QUORUM_UNAVAILABLE},
		{&coordinator.QuorumError{Kind: coordinator.ErrTooFewOwners, Err: context.DeadlineExceeded}, codes.DeadlineExceeded,
			pb.Reason_REASON_QUORUM_NOT_REACHED},
		{&coordinator.QuorumError{Kind: coordinator.ErrTooFewOwners,
			Causes: []coordinator.NodeFailure{{Node: "n", Err: errors.New("overloaded")}}}, codes.Unavailable,
			pb.Reason_REASON_QUORUM_NOT_REACHED},
		{&coordinator.QuorumError{Kind: coordinator.ErrWriteBackFailed}, codes.Unavailable,
			pb.Reason_REASON_QUORUM_NOT_REACHED},
		{fmt.Errorf("wrapped: %w", coordinator.ErrClosed), codes.Unavailable, pb.Reason_REASON_NOT_READY},
		{errors.New("surprise"), codes.Internal, pb.Reason_REASON_INTERNAL},
	} {
		f := From(test.err)
		if f.Code != test.code || f.Reason != test.reason {
			t.Errorf("%v: %v %v, want %v %v", test.err, f.Code, f.Reason, test.code, test.reason)
		}
		if forwarded := FromPeer(ToPeer(test.err)); forwarded.Code != test.code ||
			forwarded.Reason != test.reason || forwarded.Message != f.Message {
			t.Errorf("%v over a peer: %v %v %q", test.err, forwarded.Code, forwarded.Reason, forwarded.Message)
		}
	}
}

// The error for an invalid context explains how to get a valid one, and mentions no package names.
func TestInvalidContextFault(t *testing.T) {
	const want = "invalid context: damaged; use a causal context that was returned for this item"
	if got := From(&causal.ContextError{Problem: "damaged"}).Message; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

// A client learns which replicas failed and why, even if its request was forwarded.
func TestReplicaFailuresSurviveForwarding(t *testing.T) {
	err := &coordinator.QuorumError{Kind: coordinator.ErrOutcomeUnknown,
		Count: quorum.Count{Required: 2, Received: 1}, Causes: []coordinator.NodeFailure{
			{Node: "a", Err: errors.New("gone")},
			{Node: "b", Err: errors.New(strings.Repeat("ü", maxReplicaErrorBytes))},
		}}
	got := FromPeer(ToPeer(err)).Metadata
	if got["failed-a"] != "gone" || got["failed-b"] != strings.Repeat("ü", maxReplicaErrorBytes/2) ||
		got["received"] != "1" {
		t.Fatal(got)
	}
}

// The message identifies replicas by name, for people. The metadata uses their IDs, for programs.
func TestWithNodeNames(t *testing.T) {
	id := ring.NodeID{1, 15: 2}
	f := From(&coordinator.QuorumError{Op: "put", Kind: coordinator.ErrOutcomeUnknown,
		Causes: []coordinator.NodeFailure{
			{Node: id.String(), Err: &transport.UnreachableError{Peer: transport.Peer{ID: transport.NodeID(id), Addr: "h:1"}, Err: errors.New("gone")}},
		}})
	named := WithNodeNames(f, func(of ring.NodeID) string { return fmt.Sprint("n", of[0]) })
	if !strings.Contains(named.Message, "; n1: node n1 (h:1) is unreachable") || named.Metadata["failed-"+id.String()] == "" || f.Message == named.Message {
		t.Errorf("%q, %v", named.Message, named.Metadata)
	}
}

// The first coordinator's error determines whether a write may be retried on a second one, and
// whether its outcome is unknown.
func TestClassifyCoordinatorError(t *testing.T) {
	refusal := func(reason string, code codes.Code) error {
		return FromPeer(&peerpb.PeerError{Reason: reason, Code: uint32(code)})
	}
	for _, test := range []struct {
		err                       error
		retryable, mayHaveApplied bool
	}{
		{&transport.UnreachableError{}, true, false},
		{&transport.UnreachableError{Sent: true}, true, true},
		{&transport.ExpiredError{}, true, false},
		{&transport.ExpiredError{Sent: true}, true, true},
		{&transport.OverloadError{}, true, false},
		{&transport.HelloRefusedError{}, true, false},
		{&transport.ClockError{Err: &causal.OffsetError{}}, true, true},
		{refusal("OVERLOADED", codes.ResourceExhausted), true, false},
		{refusal("NOT_READY", codes.Unavailable), true, false},
		{refusal("DISK_FULL", codes.Unavailable), true, false},
		{refusal("CLOCK_OFFSET", codes.OK), true, false},                  // from the transport: skew between nodes
		{refusal("CLOCK_OFFSET", codes.FailedPrecondition), false, false}, // from the coordinator: client clock skew
		{refusal("OUTCOME_UNKNOWN", codes.OK), true, true},
		{refusal("INTERNAL", codes.Internal), true, true},
		{refusal("A_NEW_ONE", codes.OK), true, true},
		{refusal("TOO_MANY_SIBLINGS", codes.FailedPrecondition), false, false},
	} {
		if f := ClassifyCoordinatorError(test.err); f.Retryable != test.retryable ||
			f.MayHaveApplied != test.mayHaveApplied {
			t.Errorf("%v: %+v; want Retryable %t, MayHaveApplied %t", test.err, f, test.retryable, test.mayHaveApplied)
		}
	}
}

// Creating a bucket with a feature that some nodes lack fails a precondition, and the error lists
// the nodes to upgrade.
func TestTooOldNodeFault(t *testing.T) {
	f := FromBucketError(&metadata.UnsupportedFeatureError{Nodes: []string{"n3"}})
	if f.Code != codes.FailedPrecondition || f.Reason != pb.Reason_REASON_RING_CHANGE || !strings.Contains(f.Message, "upgrade the following nodes first: n3") {
		t.Errorf("%+v", f)
	}
}

// An error message must not start with the operation's name, because clients add that prefix.
func TestMessageOmitsOperation(t *testing.T) {
	put := &coordinator.QuorumError{Op: "put", Kind: coordinator.ErrTooFewLiveReplicas,
		Count: quorum.Count{Required: 3, Live: 2}}
	create := &metadata.MajorityError{Op: "create bucket", Bucket: "b", RequiredAcks: 3, Members: 5, LiveMembers: 2,
		NotAttempted: true}
	alter := fmt.Errorf("failed to alter bucket %q: %w", "b", metadata.ErrNotBootstrapped)
	for want, f := range map[string]*Fault{
		"rejected: too few replicas are live (required 3, received 0, live 2)":                From(put),
		`bucket "b": 3 of 5 members must be alive, but only 2 are alive; nothing was changed`: FromBucketError(create),
		`bucket "b": this node is not in a cluster yet`:                                       FromBucketError(alter),
	} {
		if f.Message != want {
			t.Errorf("got %q, want %q", f.Message, want)
		}
	}
}

func TestRetryableBucketErrorsAreNotInternal(t *testing.T) {
	for _, cause := range []error{metadata.ErrContended, metadata.ErrEpochPending} {
		f := FromBucketError(fmt.Errorf("failed to create bucket %q: %w", "b", cause))
		if f.Code != codes.Unavailable || f.Reason != pb.Reason_REASON_OUTCOME_UNKNOWN {
			t.Errorf("got %+v, want an unknown outcome", f)
		}
	}
}

func TestOversizedForwardIsRejected(t *testing.T) {
	err := &transport.RequestTooLargeError{Size: 2, Limit: 1}
	if got := From(err).Reason; got != pb.Reason_REASON_VALUE_TOO_LARGE {
		t.Errorf("the reason is %v, want VALUE_TOO_LARGE", got)
	}
	if got := ClassifyCoordinatorError(err); got != (coordinator.FailureClass{}) {
		t.Errorf("got %+v, want a final rejection", got)
	}
	// The coordinator has stored a write that it then fails to replicate.
	unreplicated := &coordinator.QuorumError{Kind: coordinator.ErrOutcomeUnknown, Err: err}
	if got := From(unreplicated).Reason; got != pb.Reason_REASON_OUTCOME_UNKNOWN {
		t.Errorf("the reason of a quorum error is %v, want OUTCOME_UNKNOWN", got)
	}
}
