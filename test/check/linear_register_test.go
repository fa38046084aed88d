package check_test

import (
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/check/historytest"
	"github.com/starling-db/starling/test/check/linear"
	"github.com/starling-db/starling/test/history"
)

// failCondition marks op as failing its condition, and records the versions that it observed.
func failCondition(s *historytest.Builder, op *history.Op, cond history.Condition, observed ...string) {
	op.Outcome, op.ConditionFailed, op.Dot, op.If, op.Versions =
		history.Refused, true, causal.Dot{}, cond, s.Versions(observed...)
}

// addIncrement records an increment by n that returned sum. A sum of 0 means an unknown outcome.
func addIncrement(s *historytest.Builder, id string, n, sum int64) *history.Op {
	op := s.Put(id)
	op.Kind, op.Amount, op.Value = history.Add, n, strconv.FormatInt(sum, 10)
	if sum == 0 {
		op.Outcome, op.Value, op.Dot = history.Unknown, "", causal.Dot{}
	}
	return op
}

func TestLinearizableBucket(t *testing.T) {
	absent := history.Condition{Absent: true}
	ifLastWrite := func(id history.WriteID) history.Condition { return history.Condition{LastWrite: id} }
	cases := []historytest.Case{
		{Name: "in order", Build: func(s *historytest.Builder) {
			s.Read()
			s.Put("a").If = absent
			s.Put("b").If = ifLastWrite("a")
			failCondition(s, s.Put("c"), ifLastWrite("a"), "b")
			s.Read("b")
			s.Delete("d").If = ifLastWrite("b")
			s.Read()
			failCondition(s, s.Put("e"), ifLastWrite("b"))
			s.Put("f").If = absent
			s.SetFinalState("f")
		}},
		{Name: "unknown, seen late", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Put("b").Outcome = history.Unknown
			s.Read("a")
			s.Read("b")
		}},
		{Name: "unknown, never seen", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Put("b").Outcome = history.Unknown
			s.Read("a")
			s.Read("a")
		}},
		{Name: "an unknown delete", Build: func(s *historytest.Builder) {
			s.Put("a")
			d := s.Delete("d")
			d.Outcome, d.Dot = history.Unknown, causal.Dot{}
			s.Read("a")
			s.Put("b").If = absent
			s.Read("b")
		}},
		{Name: "condition fails on an unobserved write", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Put("b").Outcome = history.Unknown
			c := s.Put("c")
			failCondition(s, c, ifLastWrite("a"))
			c.VersionsOmitted = true
		}},
		{Name: "increments", Build: func(s *historytest.Builder) {
			addIncrement(s, "a", 1, 1)
			addIncrement(s, "b", 2, 0)
			addIncrement(s, "c", 4, 5)
			addIncrement(s, "d", 8, 15)
		}},
		{Name: "retry with the same result", Build: func(s *historytest.Builder) { s.Put("a").Resends = []history.ResendResult{{Op: 9}} }},
		{Name: "a majority of disks lost", Build: func(s *historytest.Builder) { s.Put("a"); s.Read() }, Edit: func(run *history.Run) { run.DisksLost = 2 }},

		{Name: "stale", Build: func(s *historytest.Builder) { s.Put("a"); s.Put("b"); s.Read("a") }, Want: "(operation 2): not linearizable"},
		{Name: "one disk lost", Build: func(s *historytest.Builder) { s.Put("a"); s.Read() }, Edit: func(run *history.Run) { run.DisksLost = 1 }, Want: "(operation 1)"},
		{Name: "lost at the end", Build: func(s *historytest.Builder) { s.Put("a"); s.Put("b"); s.Read("b"); s.SetFinalState("a") }, Want: "not linearizable"},
		{
			Name:  "applied against its condition",
			Build: func(s *historytest.Builder) { s.Put("a"); s.Put("b"); s.Put("c").If = ifLastWrite("a") },
			Want:  "(operation 2)",
		},
		{Name: "two if-absent puts succeed", Build: func(s *historytest.Builder) { s.Put("a").If = absent; s.Put("b").If = absent }, Want: "(operation 1)"},
		{
			Name:  "refused although the condition holds",
			Build: func(s *historytest.Builder) { s.Put("a"); failCondition(s, s.Put("b"), ifLastWrite("a"), "a") },
			Want:  "(operation 1)",
		},
		{Name: "refusal returns a stale version", Build: func(s *historytest.Builder) { s.Put("a"); s.Put("b"); failCondition(s, s.Put("c"), absent, "a") }, Want: "(operation 2)"},
		{Name: "lost after a read returned it", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Put("b").Outcome = history.Unknown
			s.Read("b")
			s.Read("a")
		}, Want: "(operation 3)"},
		{Name: "a lower dot", Build: func(s *historytest.Builder) { s.Put("a"); s.Put("b").Dot.HLC = 50; s.Read("b") }, Want: "not linearizable"},
		{Name: "applied twice", Build: func(s *historytest.Builder) { s.Put("a"); s.Read("a").Versions[0].Dot.HLC++ }, Want: "more than once"},
		{Name: "added twice", Build: func(s *historytest.Builder) {
			addIncrement(s, "a", 1, 1)
			addIncrement(s, "b", 2, 0)
			addIncrement(s, "c", 4, 9)
		}, Want: "(operation 2)"},
		{Name: "an addition is lost", Build: func(s *historytest.Builder) {
			addIncrement(s, "a", 1, 1)
			addIncrement(s, "b", 2, 3)
			addIncrement(s, "c", 4, 5)
		}, Want: "(operation 2)"},
		{Name: "retry with a different result", Build: func(s *historytest.Builder) { s.Put("a").Resends = []history.ResendResult{{Op: 9, Refused: true}} }, Want: "conflicting results"},
	}
	for i := range cases {
		cases[i].Policy = history.Linear
	}
	historytest.RunCases(t, linear.Check, cases)
}

// Many concurrent writes, a third with unknown outcomes, must not make the search intractable.
func TestLongLinearizableHistory(t *testing.T) {
	s := historytest.New(history.Linear)
	last := ""
	for i := range 2500 {
		id := fmt.Sprint("w", i)
		w := s.Put(id)
		w.End += 6 * historytest.OpDuration
		if last != "" && i%5 == 0 {
			w.If.LastWrite = history.WriteID(last)
		}
		if last = id; i%3 == 1 {
			w.Outcome = history.Unknown
		}
		if i%4 == 0 {
			s.Read(id)
		}
	}
	run := s.History()
	violations, undecided := linear.CheckWithTimeout(run, time.Minute)
	if len(violations) > 0 || len(undecided) > 0 {
		t.Errorf("%v, undecided %v", violations, undecided)
	}
}
