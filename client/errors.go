package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/ring"
)

// Sentinel errors for errors.Is. One error may match several of them: a write with an unknown outcome, for example, also matches
// ErrQuorum.
var (
	// ErrNotFound: the item was never written, or is deleted. Result.Value returns it.
	ErrNotFound = errors.New("not found")
	// ErrSiblings: the item has more than one version. Result.Value returns it.
	ErrSiblings = errors.New("the item has siblings")

	// ErrInvalidArgument: the request is wrong. The more specific errors below match it, too.
	ErrInvalidArgument = errors.New("invalid argument")
	// ErrValueTooLarge: the value is larger than the server's --max-value-bytes.
	ErrValueTooLarge = errors.New("value too large")
	// ErrInvalidConsistency: R or W is larger than the bucket's N, or is no level at all.
	ErrInvalidConsistency = errors.New("invalid consistency level")
	// ErrInvalidContext: the context is damaged, or belongs to another item or cluster.
	ErrInvalidContext = errors.New("invalid context")
	// ErrInvalidPageToken: the token is damaged, or belongs to another query.
	ErrInvalidPageToken = errors.New("invalid page token")

	// ErrUnknownBucket: there is no bucket with that name.
	ErrUnknownBucket = errors.New("unknown bucket")
	// ErrUnknownTask: no node knows a task with that id. It ended long ago, or its node was restarted.
	ErrUnknownTask = errors.New("unknown task")
	// ErrUnknownNode: there is no node with that name or id.
	ErrUnknownNode = errors.New("unknown node")
	// ErrRingChange: the ring can't be changed like this, or not now. The message says why, and what to do.
	ErrRingChange = errors.New("can't change the ring")
	// ErrBucketExists: a bucket with that name exists, with other settings.
	ErrBucketExists = errors.New("bucket exists with other settings")
	// ErrRestoring: the bucket is being restored from the archive, and takes no reads or writes until that is complete.
	ErrRestoring = errors.New("the bucket is being restored")
	// ErrArchive: the archive can't be used like this, or does not have what is wanted. The message says why, and what to do.
	ErrArchive = errors.New("can't use the archive")
	// ErrDrill: the node does not fail for a drill. The message says why.
	ErrDrill = errors.New("the node does not fail for a drill")

	// ErrQuorum: too few replicas answered. A write may have taken effect or not: see ErrOutcomeUnknown.
	ErrQuorum = errors.New("quorum not reached")
	// ErrUnavailable: the request was rejected before anything was written. It is safe to try again later.
	ErrUnavailable = errors.New("unavailable")
	// ErrOutcomeUnknown: the write may or may not take effect. For a minute it is safe to retry it with the same request id. With
	// another request id the retry may create a sibling.
	ErrOutcomeUnknown = errors.New("outcome unknown")
	// ErrTooOld: the request id is older than the retry window, or from the future.
	ErrTooOld = errors.New("request id outside the retry window")
	// ErrTooManySiblings: read the item, and write one version with the context of that read.
	ErrTooManySiblings = errors.New("too many siblings")
	// ErrPrecondition: the item is not as the condition or the context of the write wants it. Nothing was written. Error.Present is what is there.
	ErrPrecondition = errors.New("precondition failed")
	// ErrStaleToken: the item was written with a higher WithFence than that of the call: the lease has passed on. Nothing was written. It matches
	// ErrPrecondition, too.
	ErrStaleToken = errors.New("the lease has passed on to another holder")
	// ErrOverloaded: the node is at its limit, or too many calls of this Client were waiting. Nothing was done.
	ErrOverloaded = errors.New("overloaded")
	// ErrClockOffset: the clock of a node or of the client is wrong by too much. Nothing was done.
	ErrClockOffset = errors.New("clock offset too large")
	// ErrWatchTooOld: the changes from that time on are not kept any more. Read the whole bucket again, and then its changes: Beginning does
	// both.
	ErrWatchTooOld = errors.New("changes not kept any more")
	// ErrUnsupported: the version of the nodes does not support the call. Nothing was done.
	ErrUnsupported = errors.New("not supported by the node's version")
	// ErrPermission: the call is not allowed, or the node belongs to another cluster.
	ErrPermission = errors.New("not allowed")
	// ErrConnect: no node could be reached. Nothing was done.
	ErrConnect = errors.New("cannot connect")
	// ErrClosed: the Client was closed.
	ErrClosed = errors.New("client closed")
)

// Reasons as servers send them: the names of starling.v1.Reason without their prefix.
const (
	reasonInvalidArgument    = "INVALID_ARGUMENT"
	reasonInvalidConsistency = "INVALID_CONSISTENCY"
	reasonQuorumUnavailable  = "QUORUM_UNAVAILABLE"
	reasonQuorumNotReached   = "QUORUM_NOT_REACHED"
	reasonOutcomeUnknown     = "OUTCOME_UNKNOWN"
	reasonRequestTooOld      = "REQUEST_TOO_OLD"
	reasonOverloaded         = "OVERLOADED"
	reasonNotReady           = "NOT_READY"
	reasonStaleEpoch         = "STALE_EPOCH"
	reasonUnknownBucket      = "UNKNOWN_BUCKET"
	reasonClockOffset        = "CLOCK_OFFSET"
	reasonInternal           = "INTERNAL"
	reasonDiskFull           = "DISK_FULL"
	reasonInvalidContext     = "INVALID_CONTEXT"
	reasonValueTooLarge      = "VALUE_TOO_LARGE"
	reasonUnauthenticated    = "UNAUTHENTICATED"
)

// sentinels lists, by reason, what an error matches.
var sentinels = map[string][]error{
	reasonInvalidArgument:    {ErrInvalidArgument},
	reasonValueTooLarge:      {ErrValueTooLarge, ErrInvalidArgument},
	reasonInvalidConsistency: {ErrInvalidConsistency, ErrInvalidArgument},
	reasonInvalidContext:     {ErrInvalidContext, ErrInvalidArgument},
	"INVALID_PAGE_TOKEN":     {ErrInvalidPageToken, ErrInvalidArgument},
	reasonUnknownBucket:      {ErrUnknownBucket},
	"BUCKET_EXISTS":          {ErrBucketExists},
	"UNKNOWN_TASK":           {ErrUnknownTask},
	"UNKNOWN_NODE":           {ErrUnknownNode},
	"RING_CHANGE":            {ErrRingChange},
	"RESTORING":              {ErrRestoring, ErrUnavailable},
	"ARCHIVE":                {ErrArchive},
	"DRILL":                  {ErrDrill},
	reasonQuorumUnavailable:  {ErrQuorum, ErrUnavailable},
	reasonQuorumNotReached:   {ErrQuorum},
	reasonOutcomeUnknown:     {ErrQuorum, ErrOutcomeUnknown},
	reasonRequestTooOld:      {ErrTooOld},
	"TOO_MANY_SIBLINGS":      {ErrTooManySiblings},
	"PRECONDITION_FAILED":    {ErrPrecondition},
	"STALE_TOKEN":            {ErrStaleToken, ErrPrecondition},
	reasonOverloaded:         {ErrOverloaded},
	reasonNotReady:           {ErrUnavailable},
	reasonStaleEpoch:         {ErrUnavailable},
	reasonClockOffset:        {ErrClockOffset},
	"WRONG_CLUSTER":          {ErrPermission},
	reasonUnauthenticated:    {ErrPermission},
	"FORBIDDEN":              {ErrPermission},
	"HINT_BUDGET":            {ErrOverloaded},
	reasonDiskFull:           {ErrUnavailable},
	"WATCH_TOO_OLD":          {ErrWatchTooOld},
}

// errorDomain is the ErrorInfo domain of every error that a Starling server makes.
const errorDomain = "starling"

// Error is the error of every call, for errors.As. With errors.Is it matches the sentinel errors of this package, and
// context.Canceled or context.DeadlineExceeded if that ended the call.
type Error struct {
	// Op is the name of the call: "put", "get", ...
	Op string
	// Addr is the address of the node that returned the error, or that was tried last. It is empty if no node was tried.
	Addr string
	// Reason is the name of a starling.v1.Reason without its prefix. It is empty if the error does not come from a Starling
	// server. For an option that no server accepts, the Client itself returns the error that servers have for it: Tries is then 0.
	Reason string
	// Code is the gRPC code.
	Code codes.Code
	// Message is a text for people.
	Message string
	// Required is the number of replicas that the level needs, Received the number that answered, and Live the number that seemed
	// to be alive when the call began. All three are 0 if the error is not about a quorum.
	Required, Received, Live int
	// Failures are the replicas that are known to have failed, in the order of their ids. Replicas that only did not answer in time
	// are not in the list.
	Failures []ReplicaFailure
	// Metadata is everything that the server sent in addition to the message.
	Metadata map[string]string
	// Tries is the number of tries.
	Tries int
	// RequestID is the request id of the write that failed. For a minute it is safe to repeat the write with it, by
	// WithRequestID. It is zero for other calls.
	RequestID RequestID
	// Present is the value that a write with a condition has found, if the condition did not hold. It is nil if the item has no value, and for other errors. A
	// value of more than 64 KiB is left out: Present.Value is nil. If the write was refused when it was sent before, Metadata has "repeated", and Present is what
	// is there by now.
	Present *Version

	// matches are the sentinels.
	matches []error
	// cause is the context's error, if that ended the call, or that of a function of the caller's.
	cause error
}

// ReplicaFailure is why one replica did not count towards a quorum.
type ReplicaFailure struct {
	// Node is the id of the node. Status and Locate return its name.
	Node NodeID
	// Message is a text for people, with at most 200 bytes.
	Message string
}

// Error says what failed, where, and why.
func (e *Error) Error() string {
	var b strings.Builder
	b.WriteString(e.Op)
	if e.Addr != "" {
		b.WriteString(" at ")
		b.WriteString(e.Addr)
	}
	b.WriteString(": ")
	b.WriteString(e.Message)
	if e.Reason != "" {
		b.WriteString(" (")
		b.WriteString(e.Reason)
		counts := fmt.Sprintf("required %d, received %d, live %d", e.Required, e.Received, e.Live)
		if e.Required > 0 && !strings.Contains(e.Message, counts) { // most messages of servers say them already
			b.WriteString(": " + counts)
		}
		b.WriteString(")")
	}
	return b.String()
}

// Is reports whether target is one of the sentinels that describe the error.
func (e *Error) Is(target error) bool {
	matches := e.matches
	if matches == nil {
		matches = sentinels[e.Reason] // made by somebody else, such as a test
	}
	return slices.Contains(matches, target)
}

// Unwrap returns the error that ended the call, if it came from the context, from a Resolver or from the function of an Update.
// Otherwise it returns nil.
func (e *Error) Unwrap() error { return e.cause }

// newError builds the error of a single try from what gRPC returned.
func newError(op, addr string, st *status.Status) *Error {
	e := &Error{Op: op, Addr: addr, Code: st.Code(), Message: st.Message()}
	for _, detail := range st.Details() {
		info, ok := detail.(*errdetails.ErrorInfo)
		if !ok || info.GetDomain() != errorDomain {
			continue
		}
		e.Reason = info.GetReason()
		e.Metadata = info.GetMetadata()
		e.Required = e.count("required")
		e.Received = e.count("received")
		e.Live = e.count("live")
		e.Failures = failuresOf(e.Metadata)
		break
	}
	e.matches = sentinels[e.Reason]
	if e.Reason == "" && (st.Code() == codes.PermissionDenied || st.Code() == codes.Unauthenticated) {
		e.matches = []error{ErrPermission}
	}
	explainKeepTTL(e)
	return e
}

// count reads one of the counts of the metadata; what is missing or no small number counts as 0.
func (e *Error) count(name string) int {
	n, err := strconv.ParseUint(e.Metadata[name], 10, 16)
	if err != nil {
		return 0
	}
	return int(n)
}

// failuresOf reads the failures of replicas out of metadata.
func failuresOf(metadata map[string]string) (failures []ReplicaFailure) {
	for key, message := range metadata {
		text, ok := strings.CutPrefix(key, "failed-")
		if !ok {
			continue
		}
		if id, err := ring.ParseNodeID(text); err == nil {
			failures = append(failures, ReplicaFailure{id, message})
		}
	}
	slices.SortFunc(failures, func(a, b ReplicaFailure) int { return bytes.Compare(a.Node[:], b.Node[:]) })
	return failures
}

// unknownOutcome turns the last error of a write into one that admits that an earlier try may have
// taken effect. It must not match what the last try alone would, ErrUnavailable above all. A condition that did not hold is the truth about all tries.
func (e *Error) unknownOutcome() *Error {
	if e.Is(ErrOutcomeUnknown) || e.Is(ErrPrecondition) {
		return e
	}
	u := *e
	u.Reason = reasonOutcomeUnknown
	u.matches = []error{ErrOutcomeUnknown}
	for _, still := range []error{ErrQuorum, ErrTooOld} {
		if e.Is(still) {
			u.matches = append(u.matches, still)
		}
	}
	u.Message = "the write may or may not have taken effect: " + e.Message
	return &u
}

// withRequestID adds the id of the write that an error is of. Items of a batch may share an error, so it is copied.
func withRequestID(err error, id RequestID) error {
	e, ok := errors.AsType[*Error](err)
	if !ok {
		return err
	}
	named := *e
	named.RequestID = id
	return &named
}

// handshakeFailed is how gRPC begins an error of TLS.
const handshakeFailed = "transport: authentication handshake failed: "

// cannotConnect makes an error that of a call which reached no node. Its message says why, and what to do if the address is wrong.
func (e *Error) cannotConnect() {
	e.matches = []error{ErrConnect}
	why := e.Message
	for _, wrapper := range []string{"transport: Error while dialing: ", handshakeFailed} {
		if _, inner, ok := strings.Cut(why, wrapper); ok {
			why = strings.ReplaceAll(strings.TrimSuffix(inner, `"`), `\"`, `"`)
		}
	}
	switch {
	case strings.Contains(why, " in address"): // missing port in address, too many colons in address
		why += `: write it as "host:port", such as "10.0.0.1:7400"`
	case strings.Contains(why, "does not look like a TLS handshake"):
		why = "the node speaks no TLS: connect without certificates"
	case strings.Contains(why, "HTTP/1.1 header"):
		why = "this port is not for clients: theirs is 7400 unless the node was started with another"
	}
	e.Message = ErrConnect.Error() + ": " + why
}

// contextError is the error of a call that its own context ended before a try could.
func contextError(ctx context.Context, op string) *Error {
	cause := ctx.Err()
	code := codes.Canceled
	message := "canceled"
	if errors.Is(cause, context.DeadlineExceeded) {
		code, message = codes.DeadlineExceeded, "no answer before the deadline"
	}
	return &Error{Op: op, Code: code, Message: message, cause: cause}
}
