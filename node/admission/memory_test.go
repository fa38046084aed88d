package admission

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/telemetry"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Under a 1 GiB limit, one forwarded 16 MiB write runs, two wait, and a fourth is rejected at once.
func TestWaitingForwardedWritesAreBounded(t *testing.T) {
	g := New(Options{
		Metrics: telemetry.NewMetrics("test"), Now: time.Now, MaxInFlight: 100, RequestTimeout: time.Minute,
		Memory: config.Default().MemoryBudget(1 << 30),
	})
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		results := make(chan error, 4)
		for range cap(results) {
			go func() { results <- g.ReserveForwardedWrite(ctx, &Call{Context: ctx, Forwarded: true}, 16<<20, 0) }()
			synctest.Wait()
		}
		if len(results) != 2 {
			t.Fatalf("%d writes did not wait, want 2", len(results))
		}
		first, last := <-results, <-results
		if first != nil || last == nil || rpcerr.From(last).Reason != pb.Reason_REASON_OVERLOADED {
			t.Errorf("got %v and %v, want success and OVERLOADED", first, last)
		}
	})
}
