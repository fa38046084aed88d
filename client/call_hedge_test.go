package client

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/internal/limit/hedge"
)

// hedgeFixture is a client of three fake nodes whose replies the test controls.
type hedgeFixture struct {
	*Client
	handlers map[string]func(ctx context.Context) (string, error)

	mu        sync.Mutex
	contacted []string // addresses contacted, in order
}

// newHedgeFixture returns a client with a full hedge budget and a read latency estimate of 5 ms.
func newHedgeFixture(t *testing.T) *hedgeFixture {
	t.Helper()
	o := defaultOptions()
	o.lookupHost = nil
	o.dial = func(context.Context, string) (net.Conn, error) { return nil, errors.New("nobody is there") }
	c := newClient(o, []string{"a", "b", "c"})
	t.Cleanup(c.pool.close)
	for _, addr := range c.discovery.seeds {
		e, err := c.pool.getOrCreate(addr)
		if err != nil {
			t.Fatal(err)
		}
		for range minLatencySamples {
			e.recordReadLatency(5 * time.Millisecond)
		}
	}
	c.hedges.budget.Earn(hedge.Burst)
	return &hedgeFixture{Client: c, handlers: map[string]func(context.Context) (string, error){}}
}

// call invokes op on the nodes a, b and c, in that order of preference. A node without a handler in
// r.nodes replies immediately.
func (r *hedgeFixture) call(t *testing.T, op callSpec) (string, error) {
	t.Helper()
	return invoke(t.Context(), r.Client, op, func(ctx context.Context, e *endpoint,
		_ ...grpc.CallOption) (string, error) {
		r.mu.Lock()
		r.contacted = append(r.contacted, e.addr)
		r.mu.Unlock()
		if f := r.handlers[e.addr]; f != nil {
			return f(ctx)
		}
		return "of " + e.addr, nil
	})
}

var hedgedGet = callSpec{
	opName: "get", allowHedge: true, attemptTimeout: baseAttemptTimeout, timeout: 10 * time.Second,
	target: routeTarget{seedsFirst: true},
}

// replyAfter returns a handler that replies after d, unless the call is canceled first.
func replyAfter(d time.Duration, reply string, err error) func(context.Context) (string, error) {
	return func(ctx context.Context) (string, error) {
		select {
		case <-time.After(d):
			return reply, err
		case <-ctx.Done():
			return "", status.FromContextError(ctx.Err()).Err()
		}
	}
}

// errNodeUnreachable is the error from an unreachable node.
var errNodeUnreachable = status.Error(codes.Unavailable, "gone")

func TestHedgedReadOutcomes(t *testing.T) {
	const ms = time.Millisecond
	for _, test := range []struct {
		name  string
		nodes map[string]func(context.Context) (string, error)
		reply string
		asked []string
		took  time.Duration
	}{
		{"quick enough", map[string]func(context.Context) (string, error){"a": replyAfter(9*ms, "of a", nil)}, "of a",
			[]string{"a"}, 9 * ms},
		{"the second wins", map[string]func(context.Context) (string, error){
			"a": replyAfter(90*ms, "of a", nil), "b": replyAfter(3*ms, "of b", nil),
		}, "of b", []string{"a", "b"}, 13 * ms},
		{"the first wins", map[string]func(context.Context) (string, error){
			"a": replyAfter(12*ms, "of a", nil), "b": replyAfter(50*ms, "of b", nil),
		}, "of a", []string{"a", "b"}, 12 * ms},
		{"one hedge, not two", map[string]func(context.Context) (string, error){
			"a": replyAfter(90*ms, "of a", nil), "b": replyAfter(60*ms, "of b", nil),
		}, "of b", []string{"a", "b"}, 70 * ms},
		{"the first fails at once", map[string]func(context.Context) (string, error){
			"a": replyAfter(0, "", errNodeUnreachable),
		}, "of b", []string{"a", "b"}, 0},
		{"the first fails, the second is in flight", map[string]func(context.Context) (string, error){
			"a": replyAfter(20*ms, "", errNodeUnreachable), "b": replyAfter(30*ms, "of b", nil),
		}, "of b", []string{"a", "b"}, 40 * ms},
		{"the second fails", map[string]func(context.Context) (string, error){
			"a": replyAfter(30*ms, "of a", nil), "b": replyAfter(5*ms, "", errNodeUnreachable),
		}, "of a", []string{"a", "b"}, 30 * ms},
		{"both fail, and the third is asked", map[string]func(context.Context) (string, error){
			"a": replyAfter(30*ms, "", errNodeUnreachable), "b": replyAfter(5*ms, "", errNodeUnreachable),
		}, "of c", []string{"a", "b", "c"}, 30 * ms},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newHedgeFixture(t)
				r.handlers = test.nodes
				begun := time.Now()
				reply, err := r.call(t, hedgedGet)
				if err != nil || reply != test.reply || !slices.Equal(r.contacted, test.asked) {
					t.Errorf("%q, %v from %v, want %q from %v", reply, err, r.contacted, test.reply, test.asked)
				}
				if took := time.Since(begun); took != test.took {
					t.Errorf("after %v, want %v", took, test.took)
				}
			})
		})
	}
}

// Whichever attempt replies first wins, and the other attempt is canceled.
func TestHedgeCancelsLoser(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newHedgeFixture(t)
		ended := false
		r.handlers["a"] = func(ctx context.Context) (string, error) {
			<-ctx.Done()
			ended = true
			return "", status.FromContextError(ctx.Err()).Err()
		}
		if reply, err := r.call(t, hedgedGet); reply != "of b" || err != nil || !ended {
			t.Fatalf("%q, %v, ended %t", reply, err, ended)
		}
		r.handlers["b"] = r.handlers["a"]
		r.handlers["a"], ended = replyAfter(20*time.Millisecond, "of a", nil), false
		if reply, err := r.call(t, hedgedGet); reply != "of a" || err != nil || !ended {
			t.Fatalf("%q, %v, ended %t", reply, err, ended)
		}
	})
}

// If the hedge also fails, the error counts both attempts.
func TestHedgeCountsAsAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newHedgeFixture(t)
		r.opts.maxAttempts = 1
		r.handlers["a"], r.handlers["b"] =
			replyAfter(20*time.Millisecond, "", errNodeUnreachable), replyAfter(5*time.Millisecond,
				"", errors.New("other"))
		_, err := r.call(t, hedgedGet)
		var e *Error
		if !errors.As(err, &e) || e.Tries != 2 || e.Addr != "a" || e.Message != "cannot connect: gone" {
			t.Fatalf("%+v", err)
		}
	})
}

// Only calls that allow hedging are hedged, and only up to the configured fraction.
func TestHedgeBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newHedgeFixture(t)
		countHedges := func(op callSpec, n int) (numHedges int) {
			r.contacted = nil
			for range n {
				// Model an occasional slow reply, which does not get a node ejected.
				r.handlers["a"] = replyAfter(40*time.Millisecond, "of a", nil)
				r.handlers["b"] = replyAfter(time.Millisecond, "of b", nil)
				if _, err := r.call(t, op); err != nil {
					t.Fatal(err)
				}
				// Reset the latency estimates and outlier state to those of healthy nodes.
				for _, addr := range r.discovery.seeds {
					e, _ := r.pool.getOrCreate(addr)
					e.mu.Lock()
					e.readLatency.value, e.outlier = 5*time.Millisecond, outlierState{}
					e.mu.Unlock()
				}
			}
			for _, addr := range r.contacted {
				if addr != "a" {
					numHedges++
				}
			}
			return numHedges
		}
		const reads = 1000
		if n := countHedges(hedgedGet, reads); n < reads/20 || n > reads/20+hedge.Burst {
			t.Errorf("%d hedges of %d reads", n, reads)
		}
		write, nonIdempotent := hedgedGet, hedgedGet
		write.retrySafety, write.allowHedge = kindIdempotentWrite, false
		nonIdempotent.retrySafety, nonIdempotent.allowHedge = kindNonIdempotent, false
		r.hedges.budget.Earn(hedge.Burst)
		for _, op := range []callSpec{write, nonIdempotent} {
			if n := countHedges(op, 20); n != 0 {
				t.Errorf("%d hedges of kind %d", n, op.retrySafety)
			}
		}
		r.hedges.maxHedgeFraction = 0
		if n := countHedges(hedgedGet, 20); n != 0 {
			t.Errorf("%d hedges with a share of 0", n)
		}
		// A client that has exhausted its retry budget does not hedge.
		r.hedges.maxHedgeFraction, r.retryBudget.tokensSpent = DefaultHedgeShare, maxRetryBurst
		if n := countHedges(hedgedGet, 5); n != 0 {
			t.Errorf("%d hedges with an exhausted retry budget", n)
		}
	})
}

// A call is not hedged unless another healthy node is available.
func TestHedgeNeedsAnotherNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newHedgeFixture(t)
		r.handlers["a"] = replyAfter(40*time.Millisecond, "of a", nil)
		b, err := r.pool.getOrCreate("b")
		if err != nil {
			t.Fatal(err)
		}
		c, err := r.pool.getOrCreate("c")
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range []*endpoint{b, c} {
			e.markFailed(time.Now())
		}
		if reply, err := r.call(t, hedgedGet); reply != "of a" || err != nil || len(r.contacted) != 1 {
			t.Fatalf("%q, %v from %v", reply, err, r.contacted)
		}
		alone := newHedgeFixture(t)
		alone.discovery.seeds = alone.discovery.seeds[:1]
		alone.handlers["a"] = r.handlers["a"]
		if reply, err := alone.call(t, hedgedGet); reply != "of a" || err != nil || len(alone.contacted) != 1 {
			t.Fatalf("%q, %v from %v", reply, err, alone.contacted)
		}
	})
}

func TestHedgeDelay(t *testing.T) {
	const ms = time.Millisecond
	for _, test := range []struct {
		times []time.Duration
		want  time.Duration
	}{
		{nil, 0},
		{[]time.Duration{5 * ms}, 0},
		{[]time.Duration{5 * ms, 400 * ms}, 10 * ms},
		{[]time.Duration{400 * ms, 5 * ms, 6 * ms}, 12 * ms},
		{[]time.Duration{ms / 10, ms / 10, ms / 10}, minHedgeDelay},
	} {
		if got := computeHedgeDelay(test.times); got != test.want {
			t.Errorf("%v: %v, want %v", test.times, got, test.want)
		}
	}
}

// The estimate stays close to the true p95, and tracks changes in the distribution.
func TestP95Estimator(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	var q p95Estimator
	for _, mean := range []time.Duration{time.Millisecond, 10 * time.Millisecond, time.Millisecond} {
		var sum time.Duration
		for i := range 3000 {
			q.add(time.Duration(rng.ExpFloat64() * float64(mean)))
			if i >= 1000 {
				sum += q.value
			}
		}
		// The p95 of an exponential distribution is about three times its mean.
		if got := sum / 2000; got < 2*mean || got > 4*mean {
			t.Errorf("on average %v where the mean is %v", got, mean)
		}
	}
	var none p95Estimator
	for range 100 {
		none.add(0)
	}
	if none.value != 0 {
		t.Errorf("p95 of zero latencies is %v", none.value)
	}
}
