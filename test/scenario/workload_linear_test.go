package scenario

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/test/check/linear"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/lines"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/workload"
)

// TestLinearizableWorkload runs the workload while a node crashes and restarts. The history must be linearizable,
// and must fail the check once the recorded counter values are altered.
func TestLinearizableWorkload(t *testing.T) {
	long.Test(t)
	c := testcluster.New(t, testcluster.Options{Nodes: 3})
	var addrs []string
	for i := range c.Size() {
		addrs = append(addrs, c.ClientAddr(i))
	}
	began := time.Now()
	recorder := history.NewRecorder(func() time.Duration { return time.Since(began) })
	var done atomic.Int64
	l, err := lines.Start(t.Context(), addrs, lines.Options{
		Sessions: 5, ThinkTime: time.Millisecond, Seed: 1, Timeout: time.Minute,
		MaxAttempts: 2, Recorder: recorder, OnOpEnd: func(*history.Op) { done.Add(1) },
	})
	if err != nil {
		t.Fatal(err)
	}
	more := func(what string) {
		want := done.Load() + 200
		c.Eventually(what, func() bool { return done.Load() >= want })
	}
	more("operations complete")
	c.Crash(2)
	more("operations complete with one node down")
	c.Start(2)
	more("operations complete after the restart")
	c.Eventually("the lease is acquired several times", func() bool { held, written := l.LeaseStats(); return held > 2 && written > 10 })
	for _, v := range l.Finish() {
		t.Error(v)
	}
	run := &history.Run{Buckets: map[string]history.Bucket{lines.Bucket: {Policy: history.Linear, N: 3}}, Ops: recorder.Ops(), Crashes: 1}
	if err := workload.ReadFinalStates(t.Context(), c.Client(), run, client.R(client.Quorum)); err != nil {
		t.Fatal(err)
	}
	for _, v := range linear.Check(run) {
		t.Error(v)
	}
	for i := range run.Ops {
		if op := &run.Ops[i]; op.Kind == history.Add && op.Value != "" {
			op.Value += "0"
		}
	}
	if len(linear.Check(run)) == 0 {
		t.Error("the checker accepted a history with wrong counter values")
	}
}
