package transport

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// errorDomain is the domain of Starling's google.rpc.ErrorInfo details.
const errorDomain = "starling"

// Keys of the ErrorInfo metadata of a rejection. removedKey tells a node that it was removed, and
// originalKey gives a duplicate the address of the older process.
const (
	removedKey  = "removed"
	originalKey = "original"
)

// Reasons for rejecting a handshake message (Hello), in addition to WRONG_CLUSTER. They are used
// only between nodes, so they are not in the public Reason enum.
const (
	reasonWrongNode     = "WRONG_NODE"
	reasonWrongProtocol = "WRONG_PROTOCOL"
	reasonBadHello      = "BAD_HELLO"
	// reasonDuplicateNode means that an older process with the sender's node ID is still running.
	reasonDuplicateNode = "DUPLICATE_NODE"
	// reasonReplaced means that a newer process has the sender's node ID, and that the sender did not
	// answer a probe.
	reasonReplaced = "REPLACED"
	// reasonOldRelease means that Options.Releases refused one of the nodes.
	reasonOldRelease = "OLD_RELEASE"
)

var (
	// ErrClosed is the cause of calls that fail because the local Pool was closed.
	ErrClosed = errors.New("transport closed")

	errIdentityChanged = errors.New("this node's cluster identity changed")
)

// UnreachableError indicates that a peer could not be reached or that the connection broke.
type UnreachableError struct {
	Peer Peer
	// Sent is false if the request definitely never left this node, so the peer did not execute it.
	Sent bool
	Err  error
}

func (e *UnreachableError) Error() string {
	detail := "the request was not sent"
	if e.Sent {
		detail = "the node may have received the request"
	}
	return fmt.Sprintf("node %s is unreachable (%s): %v", e.Peer, detail, e.Err)
}

func (e *UnreachableError) Unwrap() error { return e.Err }

// ExpiredError indicates that a call timed out or was canceled before its reply arrived. It unwraps
// to context.DeadlineExceeded or context.Canceled.
type ExpiredError struct {
	Peer Peer
	// Sent is false when the request certainly never left this node.
	Sent bool
	// Bulk is true if the call used the connection for large messages. The timeout may then be due to the
	// link's bandwidth, and says nothing about the peer.
	Bulk bool
	Err  error
}

func (e *ExpiredError) Error() string {
	detail := "the request was still waiting to be sent"
	if e.Sent {
		detail = "the request was sent"
	}
	return fmt.Sprintf("timed out waiting for node %s (%s): %v", e.Peer, detail, e.Err)
}

func (e *ExpiredError) Unwrap() error { return e.Err }

// OverloadError indicates that the send queue for a peer is full. The request was not sent.
type OverloadError struct {
	Peer Peer
	// QueuedRequests is the number of queued requests. OutstandingBytes is the total size of queued
	// and in-flight requests.
	QueuedRequests, OutstandingBytes int
}

func (e *OverloadError) Error() string {
	return fmt.Sprintf("the send queue for node %s is full (%d requests queued, %d bytes in flight); try again later",
		e.Peer, e.QueuedRequests, e.OutstandingBytes)
}

// RequestTooLargeError indicates that a request does not fit in a frame. The request was not sent.
type RequestTooLargeError struct {
	Size, Limit int
}

func (e *RequestTooLargeError) Error() string {
	return fmt.Sprintf("a request of %d bytes exceeds the internode limit of %d bytes", e.Size, e.Limit)
}

// HelloRefusedError indicates that one side rejected the other's handshake message (Hello). The
// request was not sent.
type HelloRefusedError struct {
	Peer Peer
	// Reason is WRONG_CLUSTER, WRONG_NODE, WRONG_PROTOCOL, BAD_HELLO, DUPLICATE_NODE, REPLACED or OLD_RELEASE.
	Reason  string
	Message string

	// senderIsOutdated is set if the sender of the Hello belongs to an earlier incarnation of the same
	// cluster. That alone does not exclude it, because survivors adopt a recovery one by one.
	senderIsOutdated bool
	// senderWasRemoved is set if that sender is not a survivor. It is sent as removedKey.
	senderWasRemoved bool
	// originalAddr is set with the reason DUPLICATE_NODE. It is sent as originalKey.
	originalAddr string
}

func (e *HelloRefusedError) Error() string {
	return fmt.Sprintf("connection to node %s was rejected: %s (%s)", e.Peer, e.Message, e.Reason)
}

// ClockError indicates that a reply was discarded because this node rejected its HLC timestamp. The
// outcome of the request is unknown.
type ClockError struct {
	Peer Peer
	Err  error
}

func (e *ClockError) Error() string {
	return fmt.Sprintf("discarded the reply from node %s because of clock skew: %v", e.Peer, e.Err)
}

func (e *ClockError) Unwrap() error { return e.Err }

// PeerError wraps an error reply from a peer.
type PeerError struct {
	Peer Peer
	Err  *peerpb.PeerError
}

func (e *PeerError) Error() string {
	return fmt.Sprintf("node %s: %s (%s)", e.Peer, e.Err.GetMessage(), e.Err.GetReason())
}

// String returns the peer's name, or else its ID, and its address.
func (p Peer) String() string {
	if p.Name == "" {
		return fmt.Sprintf("%x (%s)", p.ID, p.Addr)
	}
	return fmt.Sprintf("%s (%s)", p.Name, p.Addr)
}

// LogValue makes every log format show the result of String.
func (p Peer) LogValue() slog.Value { return slog.StringValue(p.String()) }

// reasonName returns the name of r as used in errors, without the REASON_ prefix.
func reasonName(r pb.Reason) string { return strings.TrimPrefix(r.String(), "REASON_") }

// toStatus converts e to the gRPC status with which the stream is ended.
func (e *HelloRefusedError) toStatus() error {
	st := status.New(codes.PermissionDenied, e.Message)
	info := &errdetails.ErrorInfo{Reason: e.Reason, Domain: errorDomain, Metadata: map[string]string{}}
	if e.senderWasRemoved {
		info.Metadata[removedKey] = "true"
	}
	if e.originalAddr != "" {
		info.Metadata[originalKey] = e.originalAddr
	}
	if full, err := st.WithDetails(info); err == nil {
		st = full
	}
	return st.Err()
}

// parseHelloRefusedError extracts the peer's rejection of this node's Hello from a stream error. It
// returns nil if err is not such a rejection.
func parseHelloRefusedError(err error, peer Peer) *HelloRefusedError {
	st, ok := status.FromError(err)
	if !ok {
		return nil
	}
	for _, d := range st.Details() {
		if info, ok := d.(*errdetails.ErrorInfo); ok && info.GetDomain() == errorDomain {
			return &HelloRefusedError{
				Peer: peer, Reason: info.GetReason(), Message: st.Message(),
				senderWasRemoved: info.GetMetadata()[removedKey] == "true",
				originalAddr:     info.GetMetadata()[originalKey],
			}
		}
	}
	return nil
}
