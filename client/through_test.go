package client

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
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
