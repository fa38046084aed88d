package check_test

import (
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/check/historytest"
	"github.com/starling-db/starling/test/check/phantom"
	"github.com/starling-db/starling/test/history"
)

func TestPhantomCheck(t *testing.T) {
	historytest.RunCases(t, phantom.Check, []historytest.Case{
		{Name: "written", Build: func(s *historytest.Builder) { s.Put("a"); s.Read("a"); s.Delete("d"); s.Read(); s.SetFinalState("d") }},
		{Name: "unknown", Build: func(s *historytest.Builder) { s.Put("a").Outcome = history.Unknown; s.Read("a"); s.SetFinalState("a") }},
		{Name: "refused and absent", Build: func(s *historytest.Builder) { s.Put("a").Outcome = history.Refused; s.Read(); s.SetFinalState() }},
		{Name: "read concurrent with the write", Build: func(s *historytest.Builder) {
			s.Put("a").End += 5 * historytest.OpDuration
			s.Read("a")
			s.SetFinalState("a")
		}},
		{Name: "retry creates a second version", Build: func(s *historytest.Builder) {
			s.Put("a").Attempts = 2
			s.Read("a").Versions[0].Dot = causal.Dot{Actor: 2, HLC: 1000}
			s.SetFinalState("a")
		}},

		{Name: "unwritten version in a read", Build: func(s *historytest.Builder) { s.Put("a"); s.Read("x") }, Want: "(operation 1): a read contains x"},
		{Name: "unwritten version in the final read",
			Build: func(s *historytest.Builder) { s.SetFinalState("x") }, Want: "which was never written"},
		{Name: "unwritten version in a copy", Build: func(s *historytest.Builder) {
			s.Put("a")
			f := s.SetFinalState("a")
			f.Copies[2].Versions = s.Versions("x")
		}, Want: "the copy of n3 contains x"},
		{Name: "version of another item", Build: func(s *historytest.Builder) { s.Put("a").Key.Partition = "other"; s.Read("a") }, Want: "written to b/other/"},
		{Name: "refused", Build: func(s *historytest.Builder) { s.Put("a").Outcome = history.Refused; s.Read("a") }, Want: "was refused (operation 0)"},
		{Name: "refused at the end", Build: func(s *historytest.Builder) { s.Put("a").Outcome = history.Refused; s.SetFinalState("a") }, Want: "was refused"},
		{Name: "read before the write started", Build: func(s *historytest.Builder) {
			s.Read("a").Versions[0].Dot = causal.Dot{}
			s.Put("a")
		}, Want: "whose write started later"},
		{Name: "wrong value", Build: func(s *historytest.Builder) { s.Put("a"); s.Read("a").Versions[0].Value = "b" }, Want: `as value "b"`},
		{Name: "put returned as a tombstone", Build: func(s *historytest.Builder) { s.Put("a"); s.Read("a").Versions[0].Tombstone = true }, Want: "tombstone true"},
		{Name: "delete returned as a value", Build: func(s *historytest.Builder) { s.Delete("a"); s.Read("a").Versions[0].Tombstone = false }, Want: "tombstone false"},
		{Name: "two writes share a dot", Build: func(s *historytest.Builder) { s.Put("a"); s.Put("b").Dot.HLC = 100 }, Want: "which belongs to write a"},
		{Name: "two writes share a dot in a read", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Put("b").Outcome = history.Unknown
			s.Read("b").Versions[0].Dot.HLC = 100
		}, Want: "which belongs to write a"},
		{Name: "twice in one read", Build: func(s *historytest.Builder) {
			s.Put("a").Attempts = 2
			s.Read("a", "a").Versions[1].Dot.HLC = 500
		}, Want: "contains write a twice"},
		{Name: "recorded twice", Build: func(s *historytest.Builder) { s.Put("a"); s.Put("a") }, Want: "recorded twice"},
		{Name: "context with an unknown write", Build: func(s *historytest.Builder) { s.Put("a", "x") }, Want: "context includes write x"},
	})
}
