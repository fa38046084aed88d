package admission

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/internal/leaseitem"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// fillWithAPIRequests takes all permits, and returns the context and permit of one of the requests.
func fillWithAPIRequests(t *testing.T, g *Gate) (ctx context.Context, p *APIPermit) {
	for range g.AdaptiveLimit() {
		p = new(APIPermit)
		ctx = WithAPIPermit(WithAPIRateState(t.Context(), new(APIRateState)), p)
		if err := g.QueueAPIRequest(ctx, APIRequest{Op: "get"}, 0); err != nil {
			t.Fatal(err)
		}
	}
	return ctx, p
}

func unary(method string, req any) admitFunc {
	return func(ctx context.Context, g *Gate) error {
		return entering(method, req)(&Call{Context: ctx, isUnary: true}, g)
	}
}

var unaryGet = unary(pb.KV_Get_FullMethodName, &pb.GetRequest{})

func TestUnaryCallWaitsForLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newLimitedGate()
		_, permit := fillWithAPIRequests(t, g)
		ctx, cancel := context.WithTimeout(t.Context(), 80*time.Millisecond)
		defer cancel()
		start := time.Now()
		if err := unaryGet(ctx, g); err == nil || rpcerr.From(err).Reason != pb.Reason_REASON_OVERLOADED {
			t.Errorf("above the limit: %v", err)
		}
		if waited := time.Since(start); waited != 40*time.Millisecond {
			t.Errorf("waited %v, want half of the timeout", waited)
		}
		time.AfterFunc(time.Millisecond, permit.Release)
		if err := unaryGet(ctx, g); err != nil {
			t.Errorf("after a release: %v", err)
		}
		if shed, _ := g.ShedStats(); shed != 1 {
			t.Errorf("%d requests count as shed, want 1", shed)
		}
	})
}

func TestCallsThatBypassQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newLimitedGate()
		fillWithAPIRequests(t, g)
		for name, admit := range map[string]admitFunc{
			"lease":     unary(pb.KV_Get_FullMethodName, &pb.GetRequest{Bucket: leaseitem.DefaultBucket}),
			"remote":    unary(pb.KV_Get_FullMethodName, &pb.GetRequest{Bucket: "far"}),
			"session":   entering(pb.KV_Get_FullMethodName, &pb.GetRequest{}),
			"forwarded": forwarding(forwardedChange, 0),
			"priority":  func(ctx context.Context, g *Gate) error { return unaryGet(WithPriority(ctx), g) },
		} {
			start := time.Now()
			if err := admit(t.Context(), g); err != nil || time.Since(start) != 0 {
				t.Errorf("%s: %v after %v", name, err, time.Since(start))
			}
		}
	})
}

func TestOnlyShortCallsKeepAPIPermit(t *testing.T) {
	for name, c := range map[string]struct {
		admit admitFunc
		keeps bool
	}{
		"get":          {unaryGet, true},
		"query":        {unary(pb.KV_Query_FullMethodName, &pb.QueryRequest{}), true},
		"remote get":   {unary(pb.KV_Get_FullMethodName, &pb.GetRequest{Bucket: "far"}), false},
		"remote query": {unary(pb.KV_Query_FullMethodName, &pb.QueryRequest{Bucket: "far"}), false},
		"long poll":    {unary(pb.KV_WaitChange_FullMethodName, &pb.WaitChangeRequest{}), false},
		"history":      {entering(pb.KV_History_FullMethodName, &pb.HistoryRequest{}), false},
		"scan":         {entering(pb.KV_Scan_FullMethodName, &pb.ScanRequest{}), false},
	} {
		synctest.Test(t, func(t *testing.T) {
			g := newLimitedGate()
			ctx, _ := fillWithAPIRequests(t, g)
			if err := c.admit(ctx, g); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			other, cancel := context.WithTimeout(t.Context(), time.Millisecond)
			defer cancel()
			if err := unaryGet(other, g); (err != nil) != c.keeps {
				t.Errorf("during a %s, another request got the error %v", name, err)
			}
		})
	}
}
