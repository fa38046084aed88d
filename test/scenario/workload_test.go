package scenario

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/test/check"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/workload"
)

// TestWorkload runs all session profiles on a cluster that loses a node. The history must pass every
// checker, and must fail once all items are removed from it.
func TestWorkload(t *testing.T) {
	c := testcluster.New(t, testcluster.Options{Nodes: 4})
	var addrs []string
	for i := range c.Size() {
		addrs = append(addrs, c.ClientAddr(i))
	}
	var done, failed atomic.Int64
	l, err := workload.Start(t.Context(), addrs, workload.Options{
		Sessions: len(workload.Profiles), Profiles: workload.Profiles,
		ThinkTime: time.Millisecond, Seed: 1, Timeout: time.Minute, MaxAttempts: 2,
		FirstAttempt: client.WithAttempt(client.FirstAttempt), RetryAttempt: client.WithAttempt(client.RetryAttempt),
		IsStale:       func(r *client.Result) bool { return r.Stale },
		OnOpEnd:       func(*history.Op) { done.Add(1) },
		OnCallFailure: func(*history.Op, error) { failed.Add(1) },
	})
	if err != nil {
		t.Fatal(err)
	}
	c.Eventually("operations complete", func() bool { return done.Load() > 500 })
	c.Crash(3)
	c.Eventually("a call fails", func() bool { return failed.Load() > 0 })
	c.Start(3)
	c.WaitReady()
	run := &history.Run{Buckets: workload.Buckets(), Ops: l.Finish(), Crashes: 1}
	cl := c.Client()
	if _, err := workload.WaitForHandoff(t.Context(), cl, testcluster.DefaultTimeout); err != nil {
		t.Fatal(err)
	}
	if err := workload.ReadFinalStates(t.Context(), cl, run); err != nil {
		t.Fatal(err)
	}
	for _, v := range check.All(run) {
		t.Error(v)
	}
	if len(run.Ops) != int(done.Load()) {
		t.Errorf("%d operations are recorded of %d", len(run.Ops), done.Load())
	}
	for i := range run.Finals {
		run.Finals[i].Read = nil
	}
	if len(check.All(run)) == 0 {
		t.Error("the checkers accepted a history in which every item is lost")
	}
}
