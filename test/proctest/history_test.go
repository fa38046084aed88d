//go:build unix

package proctest

import (
	"cmp"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/check"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/workload"
)

// historyStart is the origin of all times in a history.
var historyStart = time.Now()

// buildHistory builds a history from the records and reads each item's final state, from all owners
// unless opts override that. It retries reads while the cluster recovers.
func buildHistory(t *testing.T, cl *client.Client, records []*writeRecord, opts ...client.CallOption) *history.Run {
	t.Helper()
	run := &history.Run{Buckets: map[string]history.Bucket{bucket: {Policy: history.Siblings, N: 3}}}
	for _, r := range records {
		op := r.Op
		op.Start, op.End = r.start.Sub(historyStart), r.end.Sub(historyStart)
		run.Ops = append(run.Ops, op)
	}
	slices.SortStableFunc(run.Ops, func(a, b history.Op) int { return cmp.Compare(a.End, b.End) })
	start := time.Now()
	if err := workload.ReadFinalStates(t.Context(), cl, run, opts...); err != nil {
		t.Error(err)
	}
	t.Logf("read %d items in %v", len(run.Finals), time.Since(start))
	return run
}

// checkHistory runs all history checkers and reports the first 20 violations.
func checkHistory(t *testing.T, run *history.Run) {
	t.Helper()
	violations := check.All(run)
	for _, v := range violations[:min(len(violations), 20)] {
		t.Error(v)
	}
	if more := len(violations) - 20; more > 0 {
		t.Errorf("and %d more", more)
	}
}
