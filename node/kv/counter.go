package kv

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/protocol/sessiontoken"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Increment adds to a counter in a counter bucket.
func (s *Service) Increment(ctx context.Context, req *pb.IncrementRequest) (*pb.IncrementResponse, error) {
	return s.incrementWithToken(ctx, req, nil)
}

// incrementWithToken is like Increment, and records the write in the session token unless that is nil.
func (s *Service) incrementWithToken(
	ctx context.Context, req *pb.IncrementRequest, session *sessiontoken.Token,
) (_ *pb.IncrementResponse, err error) {
	hasWriter := len(req.GetWriter()) > 0
	unkeyed := len(req.GetRequestId()) == 0 && !hasWriter
	receipt, isRetry := causal.ParseReceipt(req.GetRequestId())
	if isRetry && !hasWriter {
		req.RequestId = nil
	}
	if req.RequestId, err = s.ensureRequestID(req.GetRequestId()); err != nil {
		return nil, err
	}
	w, err := s.parseIncrement(ctx, req, session)
	if err != nil {
		return nil, err
	}
	req.BucketId = w.bucket.ID // if the bucket is recreated, a forwarded write must not go to the new one
	resp := &pb.IncrementResponse{BucketId: w.bucket.ID}
	switch {
	case unkeyed:
		resp.Written, receipt, err = unkeyedIncrement{s, req, w}.apply(ctx)
		resp.Receipt = receipt[:]
	case isRetry:
		resp.Written, err = unkeyedIncrement{s, req, w}.retry(ctx, receipt)
	default:
		// If the counter is full, the node must not move the increment to one of its own writers. Another
		// owner may have applied an earlier attempt, and only the client knows whether there was one.
		resp.Written, err = s.submitClientIncrement(ctx, w, req)
	}
	if err != nil {
		return nil, err
	}
	return resp, nil
}

// submitIncrement coordinates w or forwards its wire form, req, and waits for the outcome.
func (s *Service) submitIncrement(ctx context.Context, w *write, req *pb.IncrementRequest) (*pb.PutResponse, error) {
	forward := &peerpb.Forward{
		Request: &peerpb.Forward_Increment{Increment: req}, NodeWriter: w.Write.Counter.NodeWriter,
	}
	return workers.Await(func(done func(*pb.PutResponse, error)) {
		s.submitWrite(ctx, w, forward, done)
	})
}

// parseForwardedIncrement is like parseIncrement for a request from a peer, which unlike a client may
// declare that the writer belongs to a node.
func (s *Service) parseForwardedIncrement(
	ctx context.Context, m *peerpb.Forward, session *sessiontoken.Token,
) (*write, error) {
	w, err := s.parseIncrement(ctx, m.GetIncrement(), session)
	if err != nil {
		return nil, err
	}
	w.Write.Counter.NodeWriter = m.GetNodeWriter()
	return w, nil
}

func (s *Service) parseIncrement(
	ctx context.Context, req *pb.IncrementRequest, session *sessiontoken.Token,
) (*write, error) {
	w, err := s.parseWrite(ctx, req.GetBucket(), req.GetKey(), nil, req.GetRequestId(), req.GetOptions(), session)
	switch {
	case err != nil:
		return nil, err
	case w.bucket.Policy == causal.Linear:
		return nil, invalidArgument("bucket %s is linearizable; counters require a bucket created with --conflict counter; "+
			"for an atomic number in this bucket, use starling number or Client.Add", rpcerr.QuoteTruncated(w.bucket.Name))
	case w.bucket.Policy != causal.Counter:
		return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
			"bucket %s has the conflict policy %s; counters require a bucket created with --conflict counter",
			rpcerr.QuoteTruncated(w.bucket.Name), w.bucket.Policy)
	case req.GetBucketId() != 0 && req.GetBucketId() != w.bucket.ID:
		return nil, fmt.Errorf("%w because bucket %s was recreated", causal.ErrWriterClosed,
			rpcerr.QuoteTruncated(w.bucket.Name))
	}
	tally, err := parseTally(req, w.Write.RequestID)
	if err != nil {
		return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
			"invalid counter writer: %s", rpcerr.TrimPackagePrefix(err))
	}
	w.Write.Counter = &causal.CounterWrite{Tally: tally, LongLived: len(req.GetWriter()) > 0}
	return w, nil
}

// parseTally returns the tally in req, which is the running total of one writer's increments to the
// counter. If req names no writer, the request ID (id) serves as the ID of a single-use writer.
//
// A writer's ID contains its expiration time, which may be at most CounterWriterLifetime after the
// timestamp of id. The store rejects request IDs that are older than the retry window, so this
// check limits how long a writer can be used.
func parseTally(req *pb.IncrementRequest, id causal.RequestID) (causal.Tally, error) {
	if len(req.GetWriter()) == 0 && req.GetSequence() == 0 {
		return causal.Tally{Writer: id, Sequence: 1, Total: req.GetTotal()}, nil
	}
	if len(req.GetWriter()) == 0 || req.GetSequence() == 0 {
		return causal.Tally{}, errors.New("writer and sequence must be set together")
	}
	writer, err := causal.ParseRequestID(req.GetWriter())
	if err != nil {
		return causal.Tally{}, err
	}
	if left := writer.Millis() - id.Millis(); left < 0 || left > causal.CounterWriterLifetime.Milliseconds() {
		return causal.Tally{}, fmt.Errorf("it must expire 0 to %v after the time of the request, got %d ms",
			causal.CounterWriterLifetime, left)
	}
	return causal.Tally{Writer: writer, Sequence: req.GetSequence(), Total: req.GetTotal()}, nil
}

// prepareCounterReset converts a put or delete to a reset of the counter, if w is for a counter
// bucket. token is the request's causal context.
func (w *write) prepareCounterReset(token []byte, clock *causal.Clock) (err error) {
	switch {
	case w.bucket.Policy != causal.Counter:
		return nil
	case len(token) > 0:
		return w.counterUnsupportedError("a causal context; add to the counter instead of updating it")
	case w.Write.TTL != 0 || w.TTLUpdate != nil:
		return w.counterUnsupportedError("a TTL")
	}
	// The time is fixed here, before the attempt is proven, so a reset that begins after this call has returned is
	// later. It does not come from the request ID, because the client's clock may be behind.
	w.Write.Counter = &causal.CounterWrite{
		Tally: causal.Tally{Writer: w.Write.RequestID, Sequence: 1}, Reset: true, ReceivedAt: clock.PeekVerified(),
	}
	if w.Write.Tombstone {
		return nil
	}
	if w.Write.Counter.Total, err = strconv.ParseInt(string(bytes.TrimSpace(w.Write.Value)), 10, 64); err != nil {
		return w.counterUnsupportedError("a value other than a 64-bit decimal integer")
	}
	return nil
}

// counterUnsupportedError returns the error for a write that uses a feature that counter buckets lack.
// The argument names the feature, such as "a TTL".
func (w *write) counterUnsupportedError(what string) error {
	return rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
		"bucket %s holds counters, which cannot be written with %s", rpcerr.QuoteTruncated(w.bucket.Name), what)
}
