package sim

import (
	"bytes"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/sim/replay"
)

// TestSeedsReplay runs three seeds twice. Between them, they have crashes, ring changes, a restore and an undo.
func TestSeedsReplay(t *testing.T) {
	long.Test(t)
	wantEqualTraces(t, []*Plan{NewSwarmPlan(6), NewSwarmPlan(7), NewSwarmPlan(23)}, func() func() { return func() {} })
}

// TestEachFamilyReplays runs twenty seeds of each family twice, the second time on a busy machine.
func TestEachFamilyReplays(t *testing.T) {
	long.Test(t)
	for name, newPlan := range map[string]func(uint64) *Plan{
		"swarm": NewSwarmPlan, "healing": NewHealingPlan, "regions": NewRegionPlan,
		"transactions": newTransactionPlan, "data types": newDataTypePlan,
	} {
		t.Run(name, func(t *testing.T) { wantEqualTraces(t, plansOf(min(*numSeedsFlag, 20), newPlan), occupyEachCore) })
	}
}

// wantEqualTraces runs each plan twice, and compares the traces. disturb lasts for the second runs.
func wantEqualTraces(t *testing.T, plans []*Plan, disturb func() (stop func())) {
	if !replay.Enabled() {
		t.Skip("the simulation cannot replay")
	}
	first := make([][]byte, len(plans))
	forEachTrace(t, "first", plans, func(_ *testing.T, i int, trace []byte) { first[i] = trace })
	if first[len(first)-1] != nil { // not in a child process, which omits the first runs
		defer disturb()()
	}
	forEachTrace(t, "second", plans, func(t *testing.T, i int, trace []byte) {
		if first[i] == nil || bytes.Equal(first[i], trace) { // -run may have omitted the first run
			return
		}
		t.Error("two runs wrote different traces")
		saveTrace(t, fmt.Sprint("seed-", plans[i].Seed, "-first"), first[i])
		saveTrace(t, fmt.Sprint("seed-", plans[i].Seed, "-second"), trace)
	})
}

func forEachTrace(t *testing.T, name string, plans []*Plan, visit func(t *testing.T, i int, trace []byte)) {
	t.Run(name, func(t *testing.T) {
		for i, p := range plans {
			t.Run(fmt.Sprint(p.Seed), func(t *testing.T) {
				t.Parallel()
				o := simulate(t, p, selectedFaults(t, p))
				if o.Stats.Coverage.Reached[pathOutcome("done")]+o.Stats.Transactions.Committed == 0 {
					t.Fatalf("no operation succeeded: %v", o.Violations)
				}
				visit(t, i, o.Trace)
			})
		}
	})
}

// occupyEachCore runs a busy loop on each core of the parent process.
func occupyEachCore() (stop func()) {
	var stopped atomic.Bool
	var loops sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		loops.Go(func() {
			for !stopped.Load() {
				runtime.Gosched()
			}
		})
	}
	return func() {
		stopped.Store(true)
		loops.Wait()
	}
}
