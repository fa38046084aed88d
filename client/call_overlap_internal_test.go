package client

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// An open attempt may not have encoded its request yet.
func TestDeclareRetryLeavesTheFirstRequestAlone(t *testing.T) {
	first := &pb.PutRequest{Attempt: pb.Attempt_ATTEMPT_FIRST, Options: new(pb.WriteOptions)}
	ctx := context.WithValue(t.Context(), attemptHistoryKey{}, attemptHistory{isRepeat: true, maybeApplied: true})
	if retry := declareRetry(ctx, first); retry.GetAttempt() != pb.Attempt_ATTEMPT_RETRY || first.GetAttempt() != pb.Attempt_ATTEMPT_FIRST {
		t.Errorf("the first attempt sends %v, and the retry %v", first, retry)
	}
}

func TestRejectedHedgeLeavesTheFirstAttemptOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		op := hedgedGet
		op.target = routeTarget{}
		var numAttempts atomic.Int32
		got, err := invoke(t.Context(), newHedgeFixture(t).Client, op,
			func(ctx context.Context, _ *endpoint, _ ...grpc.CallOption) (string, error) {
				if numAttempts.Add(1) == 1 {
					return replyAfter(30*time.Millisecond, "first", nil)(ctx)
				}
				return "", &rpcerr.Fault{Code: codes.InvalidArgument, Reason: pb.Reason_REASON_INVALID_ARGUMENT}
			})
		if got != "first" || err != nil || numAttempts.Load() != 2 {
			t.Errorf("got %q, %v after %d attempts, want the first of 2 to succeed", got, err, numAttempts.Load())
		}
	})
}
