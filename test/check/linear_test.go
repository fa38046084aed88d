package check_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/starling-db/starling/test/check/historytest"
	"github.com/starling-db/starling/test/check/linear"
	"github.com/starling-db/starling/test/history"
)

// checkAsRegister renames the item so that the checker treats it as a register, and checks it.
func checkAsRegister(run *history.Run) []history.Violation {
	for i := range run.Ops {
		run.Ops[i].Key.Partition = "register-1"
	}
	return linear.Check(run)
}

func TestLinearCheck(t *testing.T) {
	historytest.RunCases(t, checkAsRegister, []historytest.Case{
		{Name: "in order", Build: func(s *historytest.Builder) { s.Read(); s.Put("a"); s.Read("a"); s.Put("b", "a"); s.Read("b") }},
		{Name: "reads concurrent with a write", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Put("b", "a").End += 10 * historytest.OpDuration
			s.Read("a")
			s.Read("b")
			s.Read("b")
		}},
		{Name: "unknown, seen late", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Put("b", "a").Outcome = history.Unknown
			s.Read("a")
			s.Read("b")
		}},
		{Name: "unknown, never seen", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Put("b", "a").Outcome = history.Unknown
			s.Read("a")
			s.Put("c", "a")
			s.Read("c")
		}},
		{Name: "deleted", Build: func(s *historytest.Builder) { s.Put("a"); s.Delete("d", "a"); s.Read(); s.Put("b", "d"); s.Read("b") }},
		{Name: "temporary siblings", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Put("b", "a").Outcome = history.Unknown
			s.Put("c", "a")
			s.Read("c") // reads are not checked while b and c are siblings
			s.Read("b", "c")
			s.Read("c")
			s.Put("d", "b", "c")
			s.Read("d")
		}},
		{Name: "quorums that do not overlap", Build: func(s *historytest.Builder) {
			s.Put("a").Quorum = 1
			s.Read()
			s.Read("a").Quorum = 1
			s.Read().Quorum = 1
		}},
		{Name: "disks lost", Build: func(s *historytest.Builder) { s.Put("a"); s.Read() }, Edit: func(run *history.Run) { run.DisksLost = 1 }},
		{Name: "memory-durability write lost in a crash",
			Build: func(s *historytest.Builder) { s.Put("a").MemoryDurability = true; s.Read() },
			Edit:  func(run *history.Run) { run.Crashes = 1 }},
		{Name: "highest dot", Policy: history.LWW, Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Put("b").Dot.HLC = 50
			s.Read("a")
			s.Delete("d")
			s.Read()
			s.Put("c")
			s.Read("c")
		}},
		{Name: "a hidden tombstone", Policy: history.LWW, Build: func(s *historytest.Builder) {
			s.Put("a")
			d := s.Delete("d")
			d.Outcome, d.Dot.HLC, d.Dot.Actor = history.Unknown, 0, 0
			s.Read("a")
			s.Read()
			s.Put("b")
			s.Read("b")
		}},

		{Name: "stale", Build: func(s *historytest.Builder) { s.Put("a"); s.Put("b", "a"); s.Read("a") }, Want: "(operation 2): not linearizable"},
		{Name: "acknowledged write missed", Build: func(s *historytest.Builder) { s.Put("a"); s.Read(); s.Read("a") }, Want: "(operation 1): not linearizable"},
		{Name: "reads alternate between versions", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Put("b", "a").End += 20 * historytest.OpDuration
			s.Read("a")
			s.Read("b")
			s.Read("a")
			s.Read("b")
		}, Want: "(operation 4): not linearizable"},
		{Name: "version returned with its successor", Build: func(s *historytest.Builder) { s.Put("a"); s.Put("b", "a"); s.Read("a", "b") }, Want: "this read return [a"},
		{Name: "read before the write began", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Read("b").Versions[0].Value = "value b"
			s.Put("b", "a")
		}, Want: "(operation 1)"},
		{Name: "replaced write with unknown outcome", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Put("b", "a").Outcome = history.Unknown
			s.Read("b")
			s.Put("c", "b")
			s.Read("b")
		}, Want: "(operation 4)"},
		{Name: "stale read after siblings", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Put("b", "a").Outcome = history.Unknown
			s.Put("c", "a")
			s.Read("b", "c")
			s.Put("d", "b", "c")
			s.Read("b", "c")
		}, Want: "(operation 5)"},
		{Name: "stale read before siblings", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Put("b", "a")
			s.Read("a")
			s.Put("c").Outcome = history.Unknown
			s.Read("b", "c")
		}, Want: "(operation 2)"},
		{Name: "a value after its delete", Build: func(s *historytest.Builder) { s.Put("a"); s.Delete("d", "a"); s.Read("a") }, Want: "(operation 2)"},
		{Name: "a lower dot", Policy: history.LWW, Build: func(s *historytest.Builder) { s.Put("a"); s.Put("b"); s.Read("a") }, Want: "(operation 2)"},
		{Name: "a lower dot after a higher", Policy: history.LWW, Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Put("b").Outcome = history.Unknown
			s.Read("b")
			s.Read("a")
		}, Want: "(operation 3)"},
	})
}

// Many writes with unknown outcomes must not make the search intractable.
func TestManyUnknownOutcomes(t *testing.T) {
	for _, policy := range []history.Policy{history.Siblings, history.LWW} {
		s := historytest.New(policy)
		s.Put("w0")
		for i := 1; i < 400; i++ {
			w := s.Put(fmt.Sprintf("w%d", i), fmt.Sprintf("w%d", i-1))
			if i%2 == 1 {
				w.Outcome = history.Unknown
			}
			if i%4 < 2 {
				s.Read(fmt.Sprintf("w%d", i))
			}
		}
		run := s.History()
		for i := range run.Ops {
			run.Ops[i].Key.Partition = "register"
		}
		violations, undecided := linear.CheckWithTimeout(run, 10*time.Minute)
		if len(violations) > 0 || len(undecided) > 0 {
			t.Errorf("%s: %v, undecided %v", policy, violations, undecided)
		}
	}
}

func TestSearchTimeoutIsUndecided(t *testing.T) {
	s := historytest.New(history.LWW)
	for i := range 2000 { // all concurrent, so the search cannot finish in a nanosecond
		s.Put(fmt.Sprintf("w%d", i)).End += time.Hour
		s.Read(fmt.Sprintf("w%d", i)).Start = 0
	}
	run := s.History()
	for i := range run.Ops {
		run.Ops[i].Key.Partition = "register"
	}
	if violations, undecided := linear.CheckWithTimeout(run, time.Nanosecond); len(violations) > 0 ||
		len(undecided) != 1 {
		t.Errorf("%v, undecided %v, want no verdict", violations, undecided)
	}
}
