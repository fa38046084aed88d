package httpapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strconv"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/client"
)

// Error reasons that the gRPC API also uses.
const (
	reasonInvalid        = "INVALID_ARGUMENT"
	reasonTooLarge       = "VALUE_TOO_LARGE"
	reasonForbidden      = "FORBIDDEN"
	reasonPrecondition   = "PRECONDITION_FAILED"
	reasonUnknownBucket  = "UNKNOWN_BUCKET"
	reasonOutcomeUnknown = "OUTCOME_UNKNOWN"
	reasonInternal       = "INTERNAL"
)

// Error reasons of the HTTP API only.
const (
	reasonNotFound     = "NOT_FOUND"
	reasonUnknownRoute = "UNKNOWN_ROUTE"
	reasonTimeout      = "TIMEOUT"
	reasonLeaseHeld    = "LEASE_HELD"
	reasonLeaseLost    = "LEASE_LOST"
)

// problem is the body of an error response, in the "problem details" format of RFC 9457.
type problem struct {
	Type   string `json:"type"`
	Title  string `json:"title"`
	Status int    `json:"status"`
	Detail string `json:"detail"`
	Reason string `json:"reason"`
	// Outcome is "rejected" or "unknown" for a write, and empty for a read.
	Outcome   string            `json:"outcome,omitempty"`
	RequestID string            `json:"request_id,omitempty"`
	Metadata  map[string]string `json:"metadata,omitempty"`
	// Current is the item's version when a write condition was not met.
	Current *versionJSON `json:"current,omitempty"`
}

func (p *problem) Error() string { return p.Detail }

func newProblem(status int, reason, format string, args ...any) *problem {
	return &problem{
		Type: "about:blank", Title: http.StatusText(status), Status: status, Reason: reason,
		Detail: fmt.Sprintf(format, args...),
	}
}

func invalidf(format string, args ...any) *problem {
	return newProblem(http.StatusBadRequest, reasonInvalid, format, args...)
}

// statusAndReasonByCode maps each gRPC code to an HTTP status and a default reason. The default applies if
// the error carries no reason.
var statusAndReasonByCode = map[codes.Code]struct {
	status int
	reason string
}{
	codes.InvalidArgument:    {http.StatusBadRequest, reasonInvalid},
	codes.Unauthenticated:    {http.StatusUnauthorized, "UNAUTHENTICATED"},
	codes.PermissionDenied:   {http.StatusForbidden, reasonForbidden},
	codes.NotFound:           {http.StatusNotFound, reasonNotFound},
	codes.AlreadyExists:      {http.StatusConflict, "BUCKET_EXISTS"},
	codes.FailedPrecondition: {http.StatusConflict, reasonPrecondition},
	codes.ResourceExhausted:  {http.StatusTooManyRequests, "OVERLOADED"},
	codes.Unimplemented:      {http.StatusNotImplemented, reasonInvalid},
	codes.Unavailable:        {http.StatusServiceUnavailable, "NOT_READY"},
	codes.DeadlineExceeded:   {http.StatusServiceUnavailable, reasonTimeout},
	codes.Canceled:           {http.StatusServiceUnavailable, reasonTimeout},
}

// statusByReason maps error reasons to HTTP statuses, and takes precedence over statusAndReasonByCode.
// Status 504 is used only for writes that may or may not have been applied.
var statusByReason = map[string]int{
	reasonTooLarge:       http.StatusRequestEntityTooLarge,
	reasonPrecondition:   http.StatusPreconditionFailed,
	"STALE_TOKEN":        http.StatusPreconditionFailed,
	"WATCH_TOO_OLD":      http.StatusGone,
	"RESTORING":          http.StatusServiceUnavailable,
	"BUCKET_QUOTA":       http.StatusInsufficientStorage,
	reasonOutcomeUnknown: http.StatusGatewayTimeout,

	"TRANSACTION_CONFLICT": http.StatusConflict,
	"IDEMPOTENCY_MISMATCH": http.StatusUnprocessableEntity,
}

// toProblem converts err to a problem document. err may come from this package, the Go client or a
// gRPC handler of the node.
func toProblem(err error) *problem {
	if p, ok := errors.AsType[*problem](err); ok {
		return p
	}
	e, ok := errors.AsType[*client.Error](err)
	switch {
	case ok:
	case errors.Is(err, client.ErrInvalidArgument):
		return invalidf("%v", err)
	case errors.Is(err, context.DeadlineExceeded):
		e = &client.Error{Code: codes.DeadlineExceeded, Message: err.Error()}
	default:
		s := status.Convert(err)
		e = &client.Error{Code: s.Code(), Message: s.Message()}
		for _, detail := range s.Details() {
			if info, ok := detail.(*errdetails.ErrorInfo); ok {
				e.Reason, e.Metadata = info.GetReason(), info.GetMetadata()
			}
		}
	}
	defaults := statusAndReasonByCode[e.Code]
	reason := cmp.Or(e.Reason, defaults.reason, reasonInternal)
	p := newProblem(cmp.Or(statusByReason[reason], defaults.status, http.StatusInternalServerError),
		reason, "%s", e.Message)
	p.Metadata = e.Metadata
	if reason == reasonOutcomeUnknown && e.Is(client.ErrTooOld) && e.Metadata["unproven"] == "" { // no retry can reveal the outcome
		p.Metadata = map[string]string{"too_old": "true"}
		maps.Copy(p.Metadata, e.Metadata)
	}
	if !e.RequestID.IsZero() {
		p.RequestID = e.RequestID.String()
	}
	if e.Present != nil {
		p.Current = new(newVersionJSON(*e.Present, e.Present.Value != nil))
	}
	return p
}

// problemFor converts err to an error response, like toProblem. For a write, it also sets Outcome,
// which states whether the write may have been applied.
func (r *request) problemFor(err error) *problem {
	p := toProblem(err)
	switch {
	case r.route == nil || r.route.kind != writeRoute:
	case p.Reason == reasonOutcomeUnknown || p.Reason == reasonInternal:
		p.Outcome = "unknown"
	default:
		p.Outcome = "rejected"
	}
	return p
}

func (r *request) sendProblem(err error) {
	p, h := r.problemFor(err), r.w.Header()
	switch p.Status {
	case http.StatusUnauthorized:
		h.Set("WWW-Authenticate", `Bearer realm="starling"`)
	case http.StatusTooManyRequests, http.StatusServiceUnavailable:
		ms, _ := strconv.Atoi(p.Metadata["retry_after_ms"]) // 0 if the key is missing
		h.Set("Retry-After", strconv.Itoa(max((ms+999)/1000, 1)))
	}
	if p.Current != nil {
		h.Set("Etag", `"`+p.Current.Version+`"`)
	}
	r.node.CloseIfUnhealthy(r.w, p.Status)
	r.writeHeader(p.Status, "application/problem+json")
	_ = encodeJSON(r.w, p) // fails only if the client is gone
}
