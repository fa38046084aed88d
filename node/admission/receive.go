package admission

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"strconv"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/internal/limit/inflight"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/internal/security/auth"
	"github.com/starling-db/starling/internal/transport/frames"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

const (
	// maxRequestOverhead limits the memory of a data request's nested messages and list elements. It
	// is more than twice what the largest valid batch or touch needs, so a request that is only
	// somewhat too long gets its handler's more specific error.
	maxRequestOverhead = 1 << 20
	// unreservedPrefixBytes is how much of a large message must arrive before it gets memory, so that
	// idle calls neither hold memory nor wait ahead of other calls.
	unreservedPrefixBytes = 32 << 10
)

// MessageReader returns a reader that reports the size of each message before receiving it. It
// returns nil if the node has no memory limit or if the call does not reveal sizes in advance (see
// frames.NewMessageReader).
func (g *Gate) MessageReader(ctx context.Context) *frames.MessageReader {
	if !g.HasMemoryLimit() {
		return nil
	}
	return frames.NewMessageReader(ctx)
}

// receiveRequest reads and decodes the request of a unary call. A large request waits for memory before
// it is received if the node has a memory limit or the client has declared its size, and otherwise
// after it is received.
func (g *Gate) receiveRequest(call *Call, req any, receive func(any) error) error {
	var r *frames.MessageReader
	if g.HasMemoryLimit() || declaredRequestSize(call) > LargeMessageBytes {
		r = frames.NewMessageReader(call)
	}
	m := incomingMessage{gate: g, call: call, reader: r, unary: true}
	defer m.release()
	var err error
	if r == nil {
		err = receive(&m.raw)
	} else {
		err = m.read()
	}
	if errors.Is(err, io.EOF) {
		return errNotOneMessage
	} else if err != nil {
		return err
	}
	call.messageBytes = m.raw.Len()
	return m.decode(req)
}

var errNotOneMessage = status.Error(codes.Internal, "a unary call must have exactly one request message")

// ReceiveMessage reads the next message from r and decodes it into v. If the message is large, call
// holds a memory quota afterward, even if decoding fails. ReceiveMessage returns io.EOF at the end
// of the stream. After any error, r is unusable.
func (g *Gate) ReceiveMessage(call *Call, r *frames.MessageReader, v any) error {
	m := incomingMessage{gate: g, call: call, reader: r}
	defer m.release()
	if err := m.read(); err != nil {
		return err
	}
	return m.decode(v)
}

// incomingMessage is a client's message that has not been decoded yet.
type incomingMessage struct {
	gate   *Gate
	call   *Call
	reader *frames.MessageReader
	unary  bool // no other message may follow
	raw    frames.RawMessage
	quota  inflight.Reservation // from Gate.undecodedRequestPool, if the message is large

	stallErr error // set by interrupt
}

func (m *incomingMessage) release() {
	m.raw.Free()
	m.quota.Release()
}

// read receives the message. It returns io.EOF if there is none.
func (m *incomingMessage) read() error {
	g := m.gate
	size, err := m.reader.NextSize(g.opts.MaxMessageBytes)
	if err != nil {
		return err
	}
	if size <= LargeMessageBytes {
		_, err := m.readPart(size)
		return err
	}
	if err := g.authorizeUpload(m.call); err != nil {
		return err
	}
	if _, err := m.readPart(unreservedPrefixBytes); err != nil {
		return err
	}
	if err := g.reserveReceiveMemory(m.call, &m.quota, size); err != nil {
		return err
	}
	upload := inflight.Upload{
		Size: size, Contended: g.undecodedRequestPool.Contended, Interrupt: m.interrupt,
		// gRPC enlarges the stream's flow control window only by the size of the current read.
		ConnectionBytes: connectionBytes(m.call),
	}
	err = upload.Receive(m.readPart)
	return cmp.Or(m.stallErr, err)
}

// readPart receives up to n more bytes. A unary request is complete only when the client has
// half-closed the stream, so a client that never does so counts as stalled.
func (m *incomingMessage) readPart(n int) (complete bool, err error) {
	complete, err = m.reader.ReadPart(&m.raw, n)
	if !complete || !m.unary {
		return complete, err
	}
	_, err = m.reader.NextSize(m.gate.opts.MaxMessageBytes)
	if errors.Is(err, io.EOF) {
		return true, nil
	}
	return false, cmp.Or(err, errNotOneMessage)
}

// interrupt ends the call because the message has stalled.
func (m *incomingMessage) interrupt() {
	m.stallErr = m.gate.RejectOverloaded(inflight.ErrStalled)
	if !m.unary {
		// OVERLOADED promises that nothing was written, but earlier calls on the stream may be running.
		m.stallErr = status.Error(codes.Unavailable, inflight.ErrStalled.Error())
	}
	m.reader.Abort(m.stallErr)
}

// decode decodes the received message into v. A large message first waits for the call's memory quota.
func (m *incomingMessage) decode(v any) error {
	g := m.gate
	if size := m.raw.Len(); size > LargeMessageBytes {
		need := receiveAmplification * int64(size)
		if !m.quota.TryGrow(g.undecodedRequestPool, need) {
			if err := g.waitForQuota(m.call, m.call, &m.quota, g.undecodedRequestPool, need); err != nil {
				return err
			}
		}
		if err := g.ReserveMemory(m.call, size); err != nil {
			return err
		}
	}
	if err := m.raw.DecodeWithin(v, maxRequestOverhead); err != nil {
		return rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT, "failed to decode the request: %v", err)
	}
	return nil
}

// authorizeUpload rejects a caller who may not read, write or delete any item. The exact permissions
// that a request needs are unknown until it is decoded.
func (g *Gate) authorizeUpload(ctx context.Context) error {
	user, err := g.authenticateOrDeny(ctx, auth.UploadMethod)
	if err != nil || user == "" {
		return err
	}
	allows := func(right pb.Right) bool {
		return g.opts.Access.AuthorizeLocally(user, auth.UploadMethod, auth.UploadRequest{Permission: right}) == nil
	}
	rights := []pb.Right{pb.Right_RIGHT_WRITE, pb.Right_RIGHT_READ, pb.Right_RIGHT_DELETE}
	if slices.ContainsFunc(rights, allows) {
		return nil
	}
	// authorize fetches recent grants from other nodes, and those may include another of the rights.
	_, err = g.authorize(ctx, auth.UploadMethod, auth.UploadRequest{Permission: pb.Right_RIGHT_WRITE})
	if slices.ContainsFunc(rights, allows) {
		return nil
	}
	return err
}

// reserveReceiveMemory blocks until it has reserved, in quota, the memory to receive a large request of
// size bytes. Even a waiting request uses memory, because the client fills the stream's flow
// control window. A node with a memory limit therefore also limits the number of waiting requests.
func (g *Gate) reserveReceiveMemory(call *Call, quota *inflight.Reservation, size int) error {
	if err := g.CheckServing(); err != nil {
		return err
	}
	if g.HasMemoryLimit() {
		release, err := g.receiveWaitLimiter.TryAcquire(0)
		if err != nil {
			return g.RejectOverloaded(err)
		}
		defer release()
	}
	return g.waitForQuota(call, call, quota, g.undecodedRequestPool, receiveAmplification*int64(size))
}

// declaredRequestSize returns the request size that the client declared in its gRPC metadata, or 0.
func declaredRequestSize(ctx context.Context) int {
	values := metadata.ValueFromIncomingContext(ctx, frames.RequestSizeHeader)
	if len(values) == 0 {
		return 0
	}
	bytes, _ := strconv.Atoi(values[0])
	return bytes
}
