// Package resources checks resource usage. No sample may exceed the run's limits, and at the end no
// requests or repairs may be running and the goroutine count must be near its initial value.
package resources

import (
	"fmt"
	"maps"
	"slices"

	"github.com/starling-db/starling/test/history"
)

// Name identifies the checker in violations and in history.Coverage.
const Name = "resources"

// GoroutineSlack is the number of goroutines by which the final count may exceed 125% of the
// initial count. Connections to restarted nodes and health checks make the count fluctuate.
const GoroutineSlack = 50

const (
	noSamples history.Excuse = "no samples"
	noLimit   history.Excuse = "no limit"
)

// Check reports samples that exceed a limit, and resources that leaked by the end of the run. Each
// nonzero value of a sample is one case, and so is the last sample of each node.
func Check(run *history.Run) (out []history.Violation) {
	tally := run.Coverage.Tally(Name)
	if len(run.Samples) == 0 {
		tally.Count(noSamples, 1)
	}
	violated := func(s history.Sample, format string, args ...any) {
		node := s.Node
		if node == "" {
			node = "the process"
		}
		out = append(out, history.Violation{
			Checker: Name, Op: -1, Message: node + ": " + fmt.Sprintf(format, args...),
		})
	}
	first, last := map[string]history.Sample{}, map[string]history.Sample{}
	for _, s := range run.Samples {
		if _, known := first[s.Node]; !known {
			first[s.Node] = s
		}
		last[s.Node] = s
		for _, f := range []struct {
			what      string
			used, cap int64
		}{
			{"goroutines", int64(s.Goroutines), int64(run.Limits.Goroutines)},
			{"bytes of heap", s.HeapBytes, run.Limits.HeapBytes},
			{"requests in flight", int64(s.InFlight), int64(run.Limits.InFlight)},
			{"requests to other nodes", int64(s.PeerCallsInFlight), int64(run.Limits.PeerCallsInFlight)},
			{"repairs", int64(s.Repairs), int64(run.Limits.Repairs)},
			{"bytes of hints", s.HintBytes, run.Limits.HintBytes},
		} {
			if f.used == 0 { // the value may be unavailable
				continue
			}
			if f.cap <= 0 {
				tally.Count(noLimit, 1)
			} else if tally.Judge(1); f.used > f.cap {
				violated(s, "%d %s at %v, limit %d", f.used, f.what, s.At, f.cap)
			}
		}
	}
	tally.Judge(len(last))
	for _, node := range slices.Sorted(maps.Keys(first)) {
		a, b := first[node], last[node]
		if limit := a.Goroutines + a.Goroutines/4 + GoroutineSlack; a.Goroutines > 0 && b.Goroutines > limit {
			violated(b, "%d goroutines at the end, %d at the start, limit %d", b.Goroutines, a.Goroutines, limit)
		}
		if b.InFlight > 0 || b.Repairs > 0 {
			violated(b, "%d requests and %d repairs still running at the end", b.InFlight, b.Repairs)
		}
	}
	return out
}
