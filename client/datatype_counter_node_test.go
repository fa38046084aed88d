package client_test

import (
	"context"
	"errors"
	"net"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/memcluster"
)

// gatewayCounter returns the fixture's counter as seen by a Gateway to the given address.
func (d dataTypeFixture) gatewayCounter(addr string, dial func(context.Context, string) (net.Conn, error)) client.Counter {
	conn, err := grpc.NewClient("passthrough:///"+addr, grpc.WithContextDialer(dial),
		grpc.WithTransportCredentials(insecure.NewCredentials()))
	d.must(nil, err)
	d.Cleanup(func() { _ = conn.Close() })
	return client.Gateway(conn).Counter("counters", counterKey)
}

func TestGatewayDoesNotRepeatUnkeyedIncrement(t *testing.T) {
	withDataTypes(t, 1, func(d dataTypeFixture) {
		d.cluster.InterceptReplies(interceptIncrement(0, status.Error(codes.Unavailable, "reply lost")))
		_, err := d.gatewayCounter(d.cluster.Addrs()[0], d.cluster.Dial).Add(d.Context(), 1)
		e, ok := errors.AsType[*client.Error](err)
		if !ok || !errors.Is(e, client.ErrOutcomeUnknown) || !e.RequestID.IsZero() {
			d.Errorf("got %#v, want an unknown outcome without a request ID", err)
		}
		d.requireCounter(1)
	})
}

// rejectWriters answers the increments that have a writer or a request ID as a full counter does.
func rejectWriters(_ context.Context, _ string, req any) error {
	if r, ok := req.(*pb.IncrementRequest); ok && len(r.GetRequestId()) > 0 {
		return memcluster.ServerError(codes.FailedPrecondition, pb.Reason_REASON_TOO_MANY_SIBLINGS, "full")
	}
	return nil
}

func TestFullCounterCountsNothingTwice(t *testing.T) {
	withDataTypes(t, 3, func(d dataTypeFixture) {
		lost := status.Error(codes.Unavailable, "reply lost")
		for i, opts := range [][]client.CallOption{nil, {client.WithExplain()}} {
			// One owner applies the first attempt, and another rejects the retry.
			d.cluster.InterceptReplies(func(_ context.Context, method string, _ any) error {
				if method != "Increment" {
					return nil
				}
				d.cluster.Intercept(rejectWriters)
				d.cluster.InterceptReplies(nil)
				return lost
			})
			d.add(1, client.ErrOutcomeUnknown, opts...)
			d.add(10, nil, opts...) // without the writer's total

			d.cluster.InterceptReplies(interceptIncrement(0, lost))
			d.add(100, client.ErrOutcomeUnknown, opts...) // not repeated

			d.cluster.InterceptReplies(nil)
			d.cluster.Intercept(nil)
			d.add(1000, nil, opts...) // the writer's total lacks 10 and 100
			d.requireCounter(int64(i+1) * 1111)
		}
	})
}

// The second owner rejects the increments, whereas the first leads the watermark rounds.
func TestFullCounterRecovers(t *testing.T) {
	long.Test(t)
	withDataTypes(t, 3, func(d dataTypeFixture) {
		at, err := d.c.Locate(d.Context(), "counters", counterKey.Partition)
		d.must(nil, err)
		d.counter = d.gatewayCounter(at.Preference[1].Name+":7400", d.cluster.DialDirect)
		for range causal.MaxCounterWriters {
			d.add(1, nil, d.withNewRequestID())
		}
		d.add(1000, client.ErrTooManySiblings, d.withNewRequestID())
		d.add(1, nil)                                        // the node's own writer uses the reserved capacity
		for start := time.Now(); ; time.Sleep(time.Second) { // fake time
			_, err := d.counter.Add(d.Context(), 1, d.withNewRequestID())
			if err == nil {
				break
			}
			if time.Since(start) > 2*time.Minute {
				d.Fatalf("the counter is still full: %v", err)
			}
		}
		d.requireCounter(causal.MaxCounterWriters + 2)
	})
}
