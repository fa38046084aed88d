package coordinator

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/ring"
)

// fakeForwarder fails the first attempts with errs and records each attempt's isRetry.
type fakeForwarder struct {
	errs    []error
	retries []bool
	traces  []*Trace
}

func (f *fakeForwarder) Forward(_ context.Context, _ ring.NodeID, _ time.Duration, isRetry bool) (err error) {
	f.retries = append(f.retries, isRetry)
	if len(f.errs) > 0 {
		err, f.errs = f.errs[0], f.errs[1:]
	}
	return err
}

func (f *fakeForwarder) Classify(err error) FailureClass {
	return FailureClass{Retryable: errors.Is(err, errDown), MayHaveApplied: errors.Is(err, ErrOutcomeUnknown)}
}

func (f *fakeForwarder) RecordTrace(_ context.Context, t *Trace) { f.traces = append(f.traces, t) }

// scriptedOperation returns errs[i] from its ith local attempt. Each attempt also returns a trace
// whose Epoch is the attempt's number, starting at 1.
type scriptedOperation struct {
	errs     []error
	attempts uint64
}

func (op *scriptedOperation) coordinate(_ *Coordinator, _ context.Context, _ PutRequest, done func(*Trace, error)) {
	op.attempts++
	done(&Trace{Epoch: op.attempts}, op.errs[op.attempts-1])
}

// timeoutForwarder reports every retryable failure as a timeout, so that the dispatcher tries the
// candidate coordinators again.
type timeoutForwarder struct{ fakeForwarder }

func (f *timeoutForwarder) Classify(err error) FailureClass {
	failure := f.fakeForwarder.Classify(err)
	failure.TimedOut = failure.Retryable
	return failure
}

func TestDispatchReportsTraceOfEveryLocalAttempt(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		item, nodes := newFakeCluster(t, 3).itemAndNodes("k", 3)
		f := &timeoutForwarder{fakeForwarder{errs: []error{errDown, errDown}}}
		last, err := workers.Await(func(done func(*Trace, error)) {
			d := &inflightDispatch[*Trace]{
				ctx: t.Context(), c: nodes[0].coord, forwarder: f, done: done,
				coordinate: (&scriptedOperation{errs: []error{ErrNotCoordinator, nil}}).coordinate,
				traceOf:    func(t *Trace) *Trace { return t },
				req:        PutRequest{Item: item, Group: 3, N: 3, W: ring.Majority},
			}
			d.start()
		})
		if err != nil || last.Epoch != 2 || len(f.traces) != 1 || f.traces[0].Epoch != 1 {
			t.Errorf("got traces %v, result %v and error %v; want attempt 1 recorded and attempt 2 returned",
				f.traces, last, err)
		}
	})
}

func TestDispatchReportsDiskFailureAsUnknown(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		item, nodes := newFakeCluster(t, 3).itemAndNodes("k", 3)
		replicas := nodes[0].replicas()
		replicas.createVersion = func(context.Context, CreateVersionRequest) (CreatedVersion, error) {
			return CreatedVersion{}, errDiskFailed
		}
		coord := newTestCoordinator(testOptions{Cluster: nodes[0].clusterView(), Replicas: replicas})
		defer coord.Close()
		_, err := workers.Await(func(done func(PutResult, error)) {
			req := PutRequest{Item: item, Group: 3, N: 3, W: ring.Majority}
			coord.DispatchPut(t.Context(), &req, &fakeForwarder{}, done)
		})
		if q, ok := errors.AsType[*QuorumError](err); !ok || !errors.Is(err, ErrOutcomeUnknown) || q.Required != 2 {
			t.Errorf("got %v, want an unknown outcome with 2 required acknowledgments", err)
		}
	})
}

func TestDispatchMarksLaterAttemptsAsRetries(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		item, nodes := newFakeCluster(t, 4).itemAndNodes("k", 3)
		f := &fakeForwarder{errs: []error{errDown}}
		_, err := workers.Await(func(done func(ChangeResult, error)) {
			nodes[3].coord.DispatchChange(t.Context(), ChangeRequest{Item: item, Group: 3}, 3, f, done)
		})
		if want := []bool{false, true}; err != nil || !slices.Equal(f.retries, want) {
			t.Errorf("got retries %v and error %v, want %v", f.retries, err, want)
		}
	})
}
