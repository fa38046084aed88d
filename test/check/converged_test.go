package check_test

import (
	"testing"
	"time"

	"github.com/starling-db/starling/test/check/converged"
	"github.com/starling-db/starling/test/check/historytest"
	"github.com/starling-db/starling/test/history"
)

func TestConvergedCheck(t *testing.T) {
	stray := func(s *historytest.Builder) {
		s.Put("a")
		f := s.SetFinalState("a")
		f.Copies = append(f.Copies, history.ReplicaState{Node: "n4", State: []byte("a"), Versions: s.Versions("a")})
	}
	historytest.RunCases(t, converged.Check, []historytest.Case{
		{Name: "converged", Build: func(s *historytest.Builder) { s.Put("a"); s.SetFinalState("a") }, Edit: func(run *history.Run) {
			run.HintsLeft, run.HandoffDuration = map[string]int{"n1": 0}, converged.MaxHandoffTime
			run.Finals[0].Copies = append(run.Finals[0].Copies, history.ReplicaState{Node: "n4"})
		}},
		{Name: "copies not collected", Build: func(s *historytest.Builder) { s.Put("a"); s.SetFinalState("a").Copies = nil }},
		{Name: "node removed", Build: stray, Edit: func(run *history.Run) {
			run.RemovedNodes, run.HintsLeft, run.HandoffDuration = []string{"n5"}, map[string]int{"n4": 7}, time.Hour
		}},

		{Name: "causal histories differ", Build: func(s *historytest.Builder) { s.Put("a"); s.SetFinalState("a").Copies[2].State = []byte("b") }, Want: "owners differ: n1 has 1 bytes"},
		{Name: "one owner lacks the item", Build: func(s *historytest.Builder) { s.Put("a"); s.SetFinalState("a").Copies[0].State = nil }, Want: "owners differ: n1 has 0 bytes"},
		{Name: "owners differ after a node removal", Build: func(s *historytest.Builder) { s.Put("a"); s.SetFinalState("a").Copies[0].State = nil },
			Want: "owners differ", Edit: func(run *history.Run) { run.RemovedNodes = []string{"n5"} }},
		{Name: "copy on a non-owner", Build: stray, Want: "n4 is not an owner"},
		{Name: "undelivered hints", Build: func(*historytest.Builder) {}, Want: "n2 has 3 undelivered hints",
			Edit: func(run *history.Run) { run.HintsLeft = map[string]int{"n1": 0, "n2": 3} }},
		{Name: "slow hint delivery", Build: func(*historytest.Builder) {}, Want: "hint delivery took 1m0.001s",
			Edit: func(run *history.Run) { run.HandoffDuration = converged.MaxHandoffTime + time.Millisecond }},
	})
}
