package check_test

import (
	"testing"

	"github.com/starling-db/starling/test/check/historytest"
	"github.com/starling-db/starling/test/check/resources"
	"github.com/starling-db/starling/test/history"
)

func TestResourcesCheck(t *testing.T) {
	samples := func(caps history.Limits, samples ...history.Sample) func(*history.Run) {
		return func(run *history.Run) { run.Limits, run.Samples = caps, samples }
	}
	caps := history.Limits{HeapBytes: 1000, InFlight: 10, PeerCallsInFlight: 20, Repairs: 5, HintBytes: 100}
	nothing := func(*historytest.Builder) {}
	historytest.RunCases(t, resources.Check, []historytest.Case{
		{Name: "no samples", Build: nothing},
		{Name: "within limits", Build: nothing, Edit: samples(caps,
			history.Sample{Goroutines: 400},
			history.Sample{
				Goroutines: 4000, HeapBytes: 1000, InFlight: 10, PeerCallsInFlight: 20, Repairs: 5, HintBytes: 100,
			},
			history.Sample{Goroutines: 400 + 100 + resources.GoroutineSlack},
		)},
		{Name: "no limits", Build: nothing, Edit: samples(history.Limits{}, history.Sample{InFlight: 1000}, history.Sample{})},
		{Name: "nodes are checked separately", Build: nothing, Edit: samples(caps,
			history.Sample{Node: "n1", Goroutines: 100}, history.Sample{Node: "n2", Goroutines: 1000},
			history.Sample{Node: "n1", Goroutines: 100}, history.Sample{Node: "n2", Goroutines: 1000},
		)},

		{Name: "heap", Build: nothing, Edit: samples(caps, history.Sample{HeapBytes: 1001}), Want: "the process: 1001 bytes of heap at 0s, limit 1000"},
		{Name: "requests", Build: nothing, Edit: samples(caps, history.Sample{InFlight: 11}, history.Sample{}), Want: "11 requests in flight"},
		{
			Name: "peers", Build: nothing, Edit: samples(caps, history.Sample{Node: "n1", PeerCallsInFlight: 21}),
			Want: "n1: 21 requests to other nodes",
		},
		{Name: "repairs", Build: nothing, Edit: samples(caps, history.Sample{Repairs: 6}, history.Sample{}), Want: "6 repairs"},
		{Name: "hints", Build: nothing, Edit: samples(caps, history.Sample{HintBytes: 101}), Want: "101 bytes of hints"},
		{Name: "goroutine leak", Build: nothing, Edit: samples(caps,
			history.Sample{Node: "n1", Goroutines: 400}, history.Sample{Node: "n1", Goroutines: 401 + 100 + resources.GoroutineSlack},
		), Want: "551 goroutines at the end, 400 at the start"},
		{Name: "request leak", Build: nothing, Edit: samples(caps, history.Sample{}, history.Sample{InFlight: 1}), Want: "1 requests and 0 repairs still running"},
	})
}
