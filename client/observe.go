package client

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"
)

// statsOpNames lists the operations for which Stats keeps separate metrics. All remaining
// operations are counted under the last entry, "other".
var statsOpNames = [...]string{
	"get", "put", "set", "delete", "batch get", "batch put", "batch set", "query", "scan", "other",
}

// Call outcomes. A call is counted under the first outcome that matches its error. outcomeNames
// holds their names in Stats.
const (
	outcomeOK = iota
	outcomeUnknown
	outcomeCanceled
	outcomeTimeout
	outcomeOverloaded
	outcomeUnavailable
	outcomeFailed
	numOutcomes
)

var outcomeNames = [numOutcomes]string{"ok", "outcome_unknown", "canceled", "timeout", "overloaded", "unavailable",
	"failed"}

// classifyOutcome classifies the result of a call. An unknown outcome takes precedence over other
// errors, because the application must handle it.
func classifyOutcome(err error) int {
	switch {
	case err == nil:
		return outcomeOK
	case errors.Is(err, ErrOutcomeUnknown):
		return outcomeUnknown
	case errors.Is(err, context.Canceled):
		return outcomeCanceled
	case errors.Is(err, context.DeadlineExceeded):
		return outcomeTimeout
	case errors.Is(err, ErrOverloaded):
		return outcomeOverloaded
	case errors.Is(err, ErrUnavailable), errors.Is(err, ErrQuorum), errors.Is(err, ErrConnect):
		return outcomeUnavailable
	}
	return outcomeFailed
}

// latencyBounds holds the upper bound of each bucket of the latency histogram. An extra, final
// bucket counts the calls that exceed the last bound.
var latencyBounds = [...]time.Duration{
	250 * time.Microsecond, 500 * time.Microsecond,
	time.Millisecond, 2500 * time.Microsecond, 5 * time.Millisecond,
	10 * time.Millisecond, 25 * time.Millisecond, 50 * time.Millisecond,
	100 * time.Millisecond, 250 * time.Millisecond, 500 * time.Millisecond,
	time.Second, 2500 * time.Millisecond, 5 * time.Second, 10 * time.Second,
}

// clientMetrics holds a Client's metrics. All are monotonic except the in-flight gauges.
type clientMetrics struct {
	calls                                   [len(statsOpNames)]callCounters
	retries, hedges, hedgesWon, directReads atomic.Uint64
}

type callCounters struct {
	inFlight   atomic.Int64
	outcomes   [numOutcomes]atomic.Uint64
	totalNanos atomic.Int64 // total nanoseconds of all completed calls
	latency    [len(latencyBounds) + 1]atomic.Uint64
}

// callObserver tracks a call in flight for Stats and the Tracer.
type callObserver struct {
	counters  *callCounters
	tracer    *Tracer
	startTime time.Time
}

// observeCall records the start of a call. The call must use the returned context.
func (c *clientMetrics) observeCall(ctx context.Context, op *callSpec, tracer *Tracer) (context.Context, callObserver) {
	kind := slices.Index(statsOpNames[:], op.opName)
	if kind < 0 {
		kind = len(statsOpNames) - 1
	}
	w := callObserver{counters: &c.calls[kind], tracer: tracer, startTime: time.Now()}
	w.counters.inFlight.Add(1)
	if w.tracer.Begin != nil {
		ctx = w.tracer.Begin(ctx, TracedCall{Op: op.opName, Bucket: op.target.bucket, Items: op.batchSize})
	}
	return ctx, w
}

// end records the end of the call and the error returned to its caller.
func (w *callObserver) end(ctx context.Context, err error) {
	took := time.Since(w.startTime)
	bucket, _ := slices.BinarySearch(latencyBounds[:], took)
	w.counters.latency[bucket].Add(1)
	w.counters.totalNanos.Add(int64(took))
	w.counters.outcomes[classifyOutcome(err)].Add(1)
	w.counters.inFlight.Add(-1)
	if w.tracer.End != nil {
		w.tracer.End(ctx, err)
	}
}
