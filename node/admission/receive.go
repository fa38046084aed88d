package admission

import (
	"cmp"
	"context"
	"errors"
	"io"
	"strconv"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/internal/limit/inflight"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/internal/transport/frames"
	pb "github.com/starling-db/starling/proto/starling/v1"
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

// receiveRequest reads and decodes the request of a unary call. Under a memory limit, the size of a
// request is known before it is received. Otherwise it is known only if the client declared it in
// the gRPC metadata.
func (g *Gate) receiveRequest(call *Call, req any, receive func(any) error) error {
	r := g.MessageReader(call)
	if r == nil {
		return g.readAndDecode(call, declaredRequestSize(call), req,
			func(m *frames.RawMessage) error { return receive(m) })
	}
	size, err := r.NextSize(g.opts.MaxMessageBytes)
	if errors.Is(err, io.EOF) {
		return errNotOneMessage
	} else if err != nil {
		return err
	}
	// The callback reads the message and then waits for the client to half-close the stream.
	// g.readAndDecode reserves call.MemoryQuota only after the callback returns, so a client that
	// never half-closes cannot tie up that memory.
	return g.readAndDecode(call, size, req, func(m *frames.RawMessage) error {
		if err := r.ReadBody(m); err != nil {
			return err
		}
		_, err := r.NextSize(g.opts.MaxMessageBytes)
		if errors.Is(err, io.EOF) {
			return nil
		}
		m.Free()
		return cmp.Or(err, errNotOneMessage)
	})
}

var errNotOneMessage = status.Error(codes.Internal, "a unary call must have exactly one request message")

// ReceiveMessage reads the next message from r and decodes it into m. If the message is large, call
// holds a memory quota afterward, even if decoding fails. ReceiveMessage returns io.EOF at the end
// of the stream. After any error, r is unusable.
func (g *Gate) ReceiveMessage(call *Call, r *frames.MessageReader, m any) error {
	size, err := r.NextSize(g.opts.MaxMessageBytes)
	if err != nil {
		return err
	}
	return g.readAndDecode(call, size, m, r.ReadBody)
}

// readAndDecode calls read to obtain a message, and decodes the message into req. expectedSize is the
// size that the client announced, or 0 if unknown. A large message holds memory from
// undecodedRequestPool until it is decoded. That memory is reserved before the read if the size is
// known, and after the read otherwise.
func (g *Gate) readAndDecode(call *Call, expectedSize int, req any, read func(*frames.RawMessage) error) error {
	var expectedQuota, actualQuota inflight.Reservation
	defer expectedQuota.Release()
	defer actualQuota.Release()
	if expectedSize > LargeMessageBytes {
		if err := g.reserveReceiveMemory(call, &expectedQuota, expectedSize); err != nil {
			return err
		}
		// Release the quota at the deadline, in case the request body never arrives.
		defer time.AfterFunc(call.timeLeft(g.opts.RequestTimeout), expectedQuota.Release).Stop()
	}
	var arrived frames.RawMessage
	if err := read(&arrived); err != nil {
		return err
	}
	defer arrived.Free()
	if size := arrived.Len(); size > LargeMessageBytes {
		// Normally expectedQuota already covers the message. It does not if the size was unknown,
		// or if the client was so slow that the timer above released it. TryGrow can then fail, and
		// the request must wait for memory.
		if need := receiveAmplification * int64(size); !expectedQuota.TryGrow(g.undecodedRequestPool, need) {
			expectedQuota.Release()
			if err := g.waitForQuota(call, call, &actualQuota, g.undecodedRequestPool, need); err != nil {
				return err
			}
		}
		if err := g.ReserveMemory(call, size); err != nil {
			return err
		}
	}
	if err := arrived.Decode(req); err != nil {
		return rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT, "failed to decode the request: %v", err)
	}
	return nil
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
