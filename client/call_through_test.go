package client

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/internal/protocol/callopts"
)

// rejectingConn counts unary calls and fails them with err.
type rejectingConn struct {
	grpc.ClientConnInterface
	err   error
	calls atomic.Int64
}

func (c *rejectingConn) Invoke(context.Context, string, any, any, ...grpc.CallOption) error {
	c.calls.Add(1)
	return c.err
}

func TestGatewayAttempts(t *testing.T) {
	for _, test := range []struct {
		code   codes.Code
		reason string
		calls  int64
	}{
		{codes.ResourceExhausted, reasonOverloaded, 1},
		{codes.PermissionDenied, "FORBIDDEN", 1},
		{codes.Unavailable, reasonNotReady, maxGatewayAttempts},
	} {
		s, err := status.New(test.code, "").WithDetails(&errdetails.ErrorInfo{Domain: errorDomain, Reason: test.reason})
		if err != nil {
			t.Fatal(err)
		}
		conn := &rejectingConn{err: s.Err()}
		err = Gateway(conn).BatchDelete(t.Context(), "b", []Key{NewKey("k", "1"), NewKey("k", "2")})[0].Err
		if e, ok := errors.AsType[*Error](err); !ok || e.Reason != test.reason || conn.calls.Load() != test.calls {
			t.Errorf("%s: got %v after %d calls, want %d calls", test.reason, err, conn.calls.Load(), test.calls)
		}
	}
}

func TestGatewayDoesNotThrottlePriorityWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, err := status.New(codes.Unavailable, "").WithDetails(
			&errdetails.ErrorInfo{Domain: errorDomain, Reason: "QUORUM_NOT_REACHED"})
		if err != nil {
			t.Fatal(err)
		}
		attempts := func(ctx context.Context, saturate func(*Client)) int64 {
			conn := &rejectingConn{err: s.Err()}
			c := Gateway(conn)
			saturate(c)
			if _, err := c.Get(ctx, "b", NewKey("k", ""), Timeout(400*time.Millisecond)); err == nil {
				t.Error("the read succeeded")
			}
			return conn.calls.Load()
		}
		drainBudget := func(c *Client) {
			for c.retryBudget.trySpendToken() {
			}
		}
		fillLimiter := func(c *Client) {
			for range maxConcurrency {
				if _, err := c.limiter.TryAcquire(); err != nil {
					t.Fatal(err)
				}
			}
		}
		priority := callopts.With(t.Context(), func(o *callopts.Options) { o.Priority = true })
		got := [...]int64{
			attempts(t.Context(), drainBudget), attempts(t.Context(), fillLimiter),
			attempts(priority, drainBudget), attempts(priority, fillLimiter),
		}
		if want := [...]int64{1, 0, maxGatewayAttempts, maxGatewayAttempts}; got != want {
			t.Errorf("the calls made %v attempts, want %v", got, want)
		}
	})
}
