package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
)

// traceRecorder logs Tracer callbacks, one line per event.
type traceRecorder struct {
	mu    sync.Mutex
	lines []string
}

type tracedOpKey struct{}

func (r *traceRecorder) add(ctx context.Context, format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lines = append(r.lines, fmt.Sprint(ctx.Value(tracedOpKey{}), ": ", fmt.Sprintf(format, args...)))
}

func (r *traceRecorder) tracer() Tracer {
	return Tracer{
		Begin: func(ctx context.Context, c TracedCall) context.Context {
			ctx = context.WithValue(ctx, tracedOpKey{}, c.Op)
			r.add(ctx, "begins")
			return ctx
		},
		Attempt: func(ctx context.Context, a TracedAttempt) {
			code := codes.OK
			if e, ok := errors.AsType[*Error](a.Err); ok {
				code = e.Code
			}
			r.add(ctx, "%s %v hedge=%v %v", a.Addr, a.Took, a.Hedge, code)
		},
		End: func(ctx context.Context, err error) { r.add(ctx, "ends with %v", err) },
	}
}

// The Tracer sees every attempt, including the loser of a hedge, before the call ends.
func TestHedgesAreObserved(t *testing.T) {
	const ms = time.Millisecond
	type nodes = map[string]func(context.Context) (string, error)
	for _, test := range []struct {
		name                       string
		nodes                      nodes
		attempts                   []string
		retries, hedges, hedgesWon uint64
	}{
		{"quick enough", nodes{"a": replyAfter(9*ms, "", nil)}, []string{"a 9ms hedge=false OK"}, 0, 0, 0},
		{"the second wins", nodes{"a": replyAfter(90*ms, "", nil), "b": replyAfter(3*ms, "", nil)},
			[]string{"a 13ms hedge=false Canceled", "b 3ms hedge=true OK"}, 0, 1, 1},
		{"the first wins", nodes{"a": replyAfter(12*ms, "", nil), "b": replyAfter(50*ms, "", nil)},
			[]string{"a 12ms hedge=false OK", "b 2ms hedge=true Canceled"}, 0, 1, 0},
		{"the first fails at once", nodes{"a": replyAfter(0, "", errNodeUnreachable)},
			[]string{"a 0s hedge=false Unavailable", "b 0s hedge=false OK"}, 1, 0, 0},
		{"both fail, and the third is asked", nodes{"a": replyAfter(30*ms, "", errNodeUnreachable), "b": replyAfter(5*ms, "", errNodeUnreachable)},
			[]string{"a 30ms hedge=false Unavailable", "b 5ms hedge=true Unavailable", "c 0s hedge=false OK"}, 1, 1, 0},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, seen := newHedgeFixture(t), &traceRecorder{}
				r.handlers, r.opts.tracer = test.nodes, seen.tracer()
				if _, err := r.call(t, hedgedGet); err != nil {
					t.Fatal(err)
				}
				last := len(seen.lines) - 1
				if seen.lines[0] != "get: begins" || seen.lines[last] != "get: ends with <nil>" {
					t.Errorf("%q", seen.lines)
				}
				attempts := seen.lines[1:last]
				slices.Sort(attempts) // two may end at the same time
				if got, want := strings.Join(attempts, "\n"),
					"get: "+strings.Join(test.attempts, "\nget: "); got != want {
					t.Errorf("attempts:\n%s\nwant\n%s", got, want)
				}
				s := r.Stats()
				if s.Retries != test.retries || s.Hedges != test.hedges || s.HedgesWon != test.hedgesWon ||
					s.Calls["get"].Outcomes["ok"] != 1 {
					t.Errorf("%+v", s)
				}
			})
		})
	}
}

// Observing a call does not allocate if no Tracer is set.
func TestObservingAllocatesNothing(t *testing.T) {
	c, op := new(Client), hedgedGet
	n := testing.AllocsPerRun(1000, func() {
		ctx, w := c.metrics.observeCall(t.Context(), &op, &c.opts.tracer)
		w.end(ctx, nil)
	})
	if n != 0 {
		t.Errorf("%v allocations", n)
	}
}

func TestLatencyIsCountedInItsBucket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := new(Client)
		for _, test := range []struct{ took, upTo time.Duration }{
			{0, 250 * time.Microsecond}, {250 * time.Microsecond, 250 * time.Microsecond},
			{250*time.Microsecond + 1, 500 * time.Microsecond},
			{10 * time.Second, 10 * time.Second}, {10*time.Second + 1, 0}, {time.Hour, 0},
		} {
			before := c.metrics.calls[0].stats()
			ctx, w := c.metrics.observeCall(t.Context(), &hedgedGet, &c.opts.tracer)
			time.Sleep(test.took)
			w.end(ctx, nil)
			after := c.metrics.calls[0].stats()
			if after.Took-before.Took != test.took {
				t.Errorf("%v counts as %v", test.took, after.Took-before.Took)
			}
			for i := range after.Latency {
				after.Latency[i].Calls -= before.Latency[i].Calls
				if want := after.Latency[i].UpTo == test.upTo; (after.Latency[i].Calls == 1) != want {
					t.Errorf("%v: %+v", test.took, after.Latency[i])
				}
			}
		}
	})
}
