package client

import (
	"context"
	"encoding/binary"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/transport/wire"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// sessionCall holds one request on a KV.Session stream and, later, its outcome. The stream's
// multiplexer (see [session]) owns it from submission until it is completed or abandoned.
type sessionCall struct {
	id uint64
	// body is the request, encoded as a field of SessionRequest. It is encoded before the call is
	// queued, because the application may reuse its key and value buffers as soon as the call
	// returns, even after a timeout.
	body     []byte
	size     int       // upper bound on the encoded size in a frame, in bytes
	deadline time.Time // zero if the call has no deadline

	done   chan struct{} // signaled on completion; nil if the caller uses waiter instead
	waiter *callWaiter
	// completed becomes true once the fields below are set.
	completed atomic.Bool
	endedAt   time.Time
	reply     *pb.SessionReply
	err       error
}

// callWaiter lets one caller wait for several calls. It wakes the caller when all calls have
// completed, and whenever a call fails.
type callWaiter struct {
	remaining atomic.Int32  // number of calls that have not completed
	done      chan struct{} // has capacity for one signal per call
}

// maxCallOverheadBytes is the maximum protobuf overhead per call in a frame. The request's tag
// takes 1 byte and its length up to 5. The ID and the timeout each take a 1-byte tag and a varint
// of up to 10 bytes.
const maxCallOverheadBytes = 1 + 5 + 2*(1+10)

func newSessionCall(kind protowire.Number, request proto.Message, size int) *sessionCall {
	c := &sessionCall{done: make(chan struct{}, 1)}
	c.encode(kind, request, size)
	return c
}

// encode stores the encoded request in c.body. kind is its field number in SessionRequest. size
// must be wire.Size(request).
func (c *sessionCall) encode(kind protowire.Number, request proto.Message, size int) {
	b := make([]byte, 0, size+1+binary.MaxVarintLen32)
	b = protowire.AppendTag(b, kind, protowire.BytesType)
	b = protowire.AppendVarint(b, uint64(size))
	if err := wire.Encode(b[len(b):len(b)+size], request); err != nil {
		c.err = errUseUnary // invalid UTF-8: let a unary RPC report the error
	}
	c.body = b[:len(b)+size]
	c.size = len(c.body) + maxCallOverheadBytes
}

// fieldTraceparent is the field number of SessionRequest.traceparent.
const fieldTraceparent = 7

// addTraceparent adds the caller's traceparent header, if any, to a call.
func (s *sessionMux) addTraceparent(ctx context.Context, c *sessionCall) {
	if s.traceparent == nil || c.err != nil {
		return
	}
	if parent := s.traceparent(ctx); parent != "" {
		before := len(c.body)
		c.body = protowire.AppendString(protowire.AppendTag(c.body, fieldTraceparent, protowire.BytesType), parent)
		c.size += len(c.body) - before
	}
}

// complete signals the caller that the call is complete. Either reply or err must be set.
func (c *sessionCall) complete(now time.Time) {
	c.endedAt = now
	failed := c.err != nil || c.reply.GetError() != nil
	c.completed.Store(true) // the waiting caller may now read the result
	if c.waiter == nil {
		c.done <- struct{}{}
	} else if left := c.waiter.remaining.Add(-1); left == 0 || failed {
		c.waiter.done <- struct{}{}
	}
}

// result returns the result of a completed call.
func (c *sessionCall) result() (*pb.SessionReply, error) {
	if c.err != nil {
		return nil, c.err
	}
	if c.reply.GetError() == nil {
		return c.reply, nil
	}
	st := status.FromProto(c.reply.GetError())
	if newError("", "", st).Metadata["ask_again_by"] != "" {
		return nil, errRetryAsUnaryGet
	}
	if st.Code() == codes.OK {
		st = status.New(codes.Internal, "the node returned an error without a status code")
	}
	return nil, &sessionError{status: st, maybeSent: true}
}
