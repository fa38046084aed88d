package check_test

import (
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/check/historytest"
	"github.com/starling-db/starling/test/check/lww"
	"github.com/starling-db/starling/test/history"
)

func TestLWWCheck(t *testing.T) {
	cases := []historytest.Case{
		{Name: "latest write wins", Build: func(s *historytest.Builder) { s.Put("a"); s.Put("b"); s.SetFinalState("b") }},
		{Name: "highest timestamp wins", Build: func(s *historytest.Builder) { s.Put("a"); s.Put("b").Dot.HLC = 50; s.SetFinalState("a") }},
		{Name: "actor breaks a tie", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Put("b").Dot = causal.Dot{Actor: 2, HLC: 100}
			s.SetFinalState("b")
		}},
		{Name: "write with unknown outcome wins", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Put("b").Outcome = history.Unknown
			s.SetFinalState("b")
		}},
		{Name: "write with unknown outcome not applied", Build: func(s *historytest.Builder) {
			s.Put("a")
			b := s.Put("b")
			b.Outcome, b.Dot = history.Unknown, causal.Dot{}
			s.SetFinalState("a")
		}},
		{Name: "repeated and replaced", Build: func(s *historytest.Builder) {
			a := s.Put("a")
			a.Repeated, a.Dot = true, causal.Dot{}
			s.Put("b")
			s.SetFinalState("b")
		}},
		{Name: "deleted", Build: func(s *historytest.Builder) { s.Put("a"); s.Delete("d"); s.SetFinalState("d") }},
		{Name: "deleted, no copies", Build: func(s *historytest.Builder) { s.Put("a"); s.Delete("d"); s.SetFinalState("d").Copies = nil }},
		{Name: "dot above the observed dot", Build: func(s *historytest.Builder) { s.Put("a"); s.Put("b", "a"); s.SetFinalState("b") }},
		{Name: "never written", Build: func(s *historytest.Builder) { s.Put("a").Outcome = history.Refused; s.SetFinalState() }},
		{Name: "disks lost", Build: func(s *historytest.Builder) { s.Put("a"); s.SetFinalState() }, Edit: func(run *history.Run) { run.DisksLost = 2 }},
		{
			Name:  "memory-durability write lost in a crash",
			Build: func(s *historytest.Builder) { s.Put("a").MemoryDurability = true; s.SetFinalState() },
			Edit:  func(run *history.Run) { run.Crashes = 2 },
		},

		{Name: "lost", Build: func(s *historytest.Builder) { s.Put("a"); s.SetFinalState() }, Want: `lower than 0000000000000001@`},
		{Name: "older write wins", Build: func(s *historytest.Builder) { s.Put("a"); s.Put("b"); s.SetFinalState("a") }, Want: `of put b ("value b")`},
		{Name: "lower actor wins a tie", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Put("b").Dot = causal.Dot{Actor: 2, HLC: 100}
			s.SetFinalState("a")
		}, Want: "of put b"},
		{Name: "lost after a read returned it", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Put("b").Outcome = history.Unknown
			s.Read("b").Strict = false
			s.SetFinalState("a")
		}, Want: "of put b"},
		{Name: "two versions", Build: func(s *historytest.Builder) { s.Put("a"); s.Put("b"); s.SetFinalState("a", "b") }, Want: "the final read has 2 versions"},
		{Name: "owners differ", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Put("b").Outcome = history.Unknown
			s.SetFinalState("a").Copies[2].Versions = s.Versions("b")
		}, Want: "lower than"},
		{Name: "one owner lacks it", Build: func(s *historytest.Builder) { s.Put("a"); s.SetFinalState("a").Copies[1].Versions = nil }, Want: "owner n2 has"},
		{Name: "put after a delete is lost", Build: func(s *historytest.Builder) { s.Delete("d"); s.Put("a"); s.SetFinalState("d") }, Want: "of put a"},
		{Name: "put after a delete is lost, no copies", Build: func(s *historytest.Builder) { s.Delete("d"); s.Put("a"); s.SetFinalState("d").Copies = nil }, Want: "of put a"},
		{Name: "resurrected", Build: func(s *historytest.Builder) { s.Put("a"); s.Delete("d"); s.SetFinalState("a") }, Want: "of delete d"},
		{Name: "dot below the observed dot", Build: func(s *historytest.Builder) { s.Put("a"); s.Put("b", "a").Dot.HLC = 50; s.SetFinalState("a") },
			Want: "had seen a"},
		{Name: "purged by one owner so far", Build: func(s *historytest.Builder) { s.Put("a"); s.Delete("d"); s.SetFinalState("d").Copies[1].Versions = nil }, Edit: setGCThreshold},
		{Name: "delete without a context is purged",
			Build: func(s *historytest.Builder) { s.Put("a"); s.Delete("d"); s.SetFinalState() }, Edit: setGCThreshold},
		{Name: "a delete that is too young to be purged", Build: func(s *historytest.Builder) { s.Put("a"); s.Delete("d").Dot.HLC = 1 << 40; s.SetFinalState() },
			Edit: setGCThreshold, Want: "of delete d"},
		{Name: "lost after a delete that is purged",
			Build: func(s *historytest.Builder) { s.Delete("d"); s.Put("a"); s.SetFinalState() }, Edit: setGCThreshold, Want: "of put a"},
		{Name: "tombstone GC does not excuse a lost value",
			Build: func(s *historytest.Builder) { s.Put("a"); s.SetFinalState() }, Edit: setGCThreshold, Want: "of put a"},
	}
	for i := range cases {
		cases[i].Policy = history.LWW
	}
	historytest.RunCases(t, lww.Check, append(cases,
		historytest.Case{Name: "siblings bucket may keep two versions",
			Build: func(s *historytest.Builder) { s.Put("a"); s.Put("b"); s.SetFinalState("a", "b") }},
		historytest.Case{Name: "dot order in a siblings bucket", Build: func(s *historytest.Builder) { s.Put("a"); s.Put("b", "a").Dot.HLC = 50 }, Want: "had seen a"},
	))
}

func TestLWWCheckFinals(t *testing.T) {
	historytest.RunCases(t, lww.CheckFinalStates, []historytest.Case{
		{Name: "a dot below the acknowledged one that was seen", Build: func(s *historytest.Builder) {
			s.Put("a").Dot.HLC = 900
			s.Put("b", "a")
			s.SetFinalState("a")
		}},
		{Name: "lost", Policy: history.LWW, Build: func(s *historytest.Builder) { s.Put("a"); s.SetFinalState() }, Want: "lower than"},
	})
}
