package kv

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/node/admission"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// A client or node that may have another attempt outstanding withholds the success until that attempt's promise has
// expired on every clock (see causal.Proof). A client that promises waits by itself, as pb.Settle tells it. This file has
// the waits of the node.

// errStillWithheld is the error of a request whose deadline comes before the end of such a wait.
var errStillWithheld = &rpcerr.Fault{
	Code: codes.DeadlineExceeded, Reason: pb.Reason_REASON_OUTCOME_UNKNOWN,
	Message: "the write was applied, but the request ended while a delayed attempt could still undo a later write; " +
		"retry it with the same request ID",
}

// outstandingExpiry returns the latest expiry of the other attempts of a successful write that its client does not wait
// for, or 0. lostForward is the expiry of this node's latest unanswered forward, or 0.
func (s *Service) outstandingExpiry(w *write, resp *pb.PutResponse, lostForward int64) int64 {
	if proof := &w.Write.Proof; proof.Promise == causal.Unpromised || s.lacksMajority(w, resp) {
		return max(lostForward, proof.ExpiresMillis)
	}
	return lostForward
}

// lacksMajority reports whether a copy of an undeclared write could miss it by asking only the owners.
func (s *Service) lacksMajority(w *write, resp *pb.PutResponse) bool {
	return w.Write.Proof.Promise == causal.Undeclared && resp.GetFallbacks() > 0 &&
		(int(resp.GetAcknowledged()-resp.GetFallbacks()) <= w.N/2 || s.cluster.Epoch().Joint())
}

// settleAfter returns the Settle of a response that must outwait a promise with the given expiry, which may be 0. Its time
// is the earliest at which the response may be sent; see withhold.
func (s *Service) settleAfter(expiresMillis int64) (_ *pb.Settle, mustWait bool) {
	now, offset := s.clock.WallTime().UnixMilli(), s.clock.MaxOffset().Milliseconds()
	at := max(now, expiresMillis+offset+1)
	return &pb.Settle{TimeMs: at, ClockOffsetMs: uint32(offset)}, at > now
}

// withhold waits until the time in settle, which may be nil. If endsEarly is not nil, the wait also ends when it returns
// true, and its context ends with the wait.
func (s *Service) withhold(ctx context.Context, settle *pb.Settle, endsEarly func(context.Context) bool) error {
	if settle == nil || settle.TimeMs <= s.clock.WallTime().UnixMilli() {
		return nil
	}
	admission.BeginWait(ctx)
	end := time.Now().Add(time.UnixMilli(settle.TimeMs).Sub(s.clock.WallTime()))
	if endsEarly != nil {
		ctx, cancel := context.WithDeadline(ctx, end)
		defer cancel()
		if endsEarly(ctx) {
			settle.TimeMs = s.clock.WallTime().UnixMilli()
			return nil
		}
	}
	if !workers.Sleep(ctx, time.Until(end)) {
		return errStillWithheld
	}
	return nil
}

// reportSuccess passes resp to done once this node need not withhold it. A batch waits once for all its items instead.
// lostForward is as in outstandingExpiry.
func (s *Service) reportSuccess(
	ctx context.Context, w *write, resp *pb.PutResponse, lostForward int64, done func(*pb.PutResponse, error),
) {
	mustWait := false
	if w.Write.Proof.Effect != causal.NoEffect && !w.isForwarded {
		resp.Settle, mustWait = s.settleAfter(s.outstandingExpiry(w, resp, lostForward))
	}
	if !mustWait || w.inBatch {
		done(resp, nil)
		return
	}
	var slowOwnersCatchUp func(context.Context) bool
	if lostForward == 0 && s.lacksMajority(w, resp) && (!w.TTLUpdate.IsTouch() || s.membersProveAttempts()) {
		slowOwnersCatchUp = func(ctx context.Context) bool { return s.coordinator.MajorityHas(ctx, &w.PutRequest) }
	}
	s.workers.Go(func() {
		if err := s.withhold(ctx, resp.Settle, slowOwnersCatchUp); err != nil {
			done(nil, err)
		} else {
			done(resp, nil)
		}
	})
}
