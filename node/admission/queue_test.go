package admission

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/internal/limit/adaptive"
	"github.com/starling-db/starling/internal/limit/inflight"
	"github.com/starling-db/starling/internal/protocol/leaseitem"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/internal/security/auth"
	"github.com/starling-db/starling/node/quota"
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

func asUser(ctx context.Context, name string) context.Context {
	return context.WithValue(ctx, callerKey{}, name)
}

func queuing(bodyBytes int) admitFunc {
	return func(ctx context.Context, g *Gate) error {
		ctx = WithAPIPermit(WithAPIRateState(ctx, new(APIRateState)), new(APIPermit))
		if err := g.QueueAPIRequest(ctx, APIRequest{Op: "put", RateItems: 1}, bodyBytes); err != nil {
			return err
		}
		return unaryPut(bodyBytes)(ctx, g)
	}
}

func unaryPut(size int) admitFunc {
	put := entering(pb.KV_Put_FullMethodName, &pb.PutRequest{Value: make([]byte, size)})
	return func(ctx context.Context, g *Gate) error {
		return put(&Call{Context: ctx, isUnary: true, messageBytes: size}, g)
	}
}

// countWaiting starts n requests, and returns how many of them block. It then cancels those.
func (admit admitFunc) countWaiting(ctx context.Context, g *Gate, n int) int {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var numReturned atomic.Int64
	for range n {
		wg.Go(func() {
			_ = admit(ctx, g)
			numReturned.Add(1)
		})
		synctest.Wait()
	}
	return n - int(numReturned.Load())
}

func TestWaitingRequestsFillOnlyTheirMemory(t *testing.T) {
	for name, put := range map[string]func(int) admitFunc{"API": queuing, "unary": unaryPut} {
		for _, size := range []int{MaxSmallValueBytes, 2 * MaxSmallValueBytes} {
			for _, user := range []string{"unlimited", "limited"} {
				synctest.Test(t, func(t *testing.T) {
					g := newLimitedGate()
					quotas := map[string]auth.Quota{"limited": {RequestsPerSecond: 1}}
					g.opts.Rates = quota.NewRates(func() map[string]auth.Quota { return quotas })
					want := queueBytes(g.opts) / (size + adaptive.WaiterOverheadBytes)
					for range 2 { // the second flood would reveal a leak
						if got := put(size).countWaiting(asUser(t.Context(), user), g, 1500); got != want {
							t.Errorf("%d %s puts of %d bytes by the %s user wait, want %d", got, name, size, user, want)
						}
					}
				})
			}
		}
	}
}

// usersCollide reports whether the gate's random hash gives two users the same limit.
func usersCollide(g *Gate, a, b string) bool {
	one := func() int { return 1 }
	first, _ := g.userLimits.Acquire(a, inflight.Streaming, one, time.Now())
	defer first.Release()
	second, err := g.userLimits.Acquire(b, inflight.Streaming, one, time.Now())
	second.Release()
	return err != nil
}

func TestStuckCallsLeaveCapacityToOtherUsers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newLimitedGate()
		for usersCollide(g, "heavy", "light") {
			g = newLimitedGate()
		}
		heavy, light := asUser(t.Context(), "heavy"), asUser(t.Context(), "light")
		_, finish, err := g.Enter(&Call{Context: heavy, isUnary: true}, pb.KV_Get_FullMethodName, &pb.GetRequest{})
		if err != nil {
			t.Fatal(err)
		}
		unaryGet.fill(heavy, t, g) // the permits expire, but the calls continue
		if unaryGet(light, g) == nil {
			t.Fatal("a call exceeded --max-in-flight")
		}
		_ = finish(nil)
		if unaryGet(heavy, g) == nil {
			t.Error("the heavy user took the free capacity")
		}
		if err := unaryGet(light, g); err != nil {
			t.Errorf("the light user: %v", err)
		}
	})
}

// unnoticedContext is canceled without waking a waiter, as when a permit has woken it first.
type unnoticedContext struct{ context.Context }

func (unnoticedContext) Done() <-chan struct{} { return nil }

func TestCallDoesNotRunAfterItsCallerLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newLimitedGate()
		_, permit := fillWithAPIRequests(t, g)
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Millisecond, func() {
			cancel()
			permit.Release()
			permit.Release()
		})
		if unaryGet(unnoticedContext{ctx}, g) == nil {
			t.Error("the call was admitted")
		}
		if n := unaryGet.countWaiting(t.Context(), g, 3); n != 2 {
			t.Errorf("%d of 3 calls wait for one free permit", n)
		}
	})
}
