package check_test

import (
	"testing"
	"time"

	"github.com/starling-db/starling/test/check/durable"
	"github.com/starling-db/starling/test/check/historytest"
	"github.com/starling-db/starling/test/history"
)

// setGCThreshold sets a tombstone GC threshold above the timestamps that the builder assigns.
func setGCThreshold(run *history.Run) { run.PurgedBefore = 1 << 30 }

func TestDurableCheck(t *testing.T) {
	historytest.RunCases(t, durable.Check, []historytest.Case{
		{Name: "present", Build: func(s *historytest.Builder) { s.Put("a"); s.SetFinalState("a") }},
		{Name: "siblings", Build: func(s *historytest.Builder) { s.Put("a"); s.Put("b"); s.SetFinalState("a", "b") }},
		{Name: "replaced", Build: func(s *historytest.Builder) { s.Put("a"); s.Put("b", "a"); s.Put("c", "b"); s.SetFinalState("c") }},
		{Name: "deleted", Build: func(s *historytest.Builder) { s.Put("a"); s.Delete("d", "a"); s.SetFinalState("d") }},
		{Name: "deleted without a context", Build: func(s *historytest.Builder) { s.Put("a"); s.Delete("d"); s.SetFinalState("d") }},
		{Name: "deleted by a concurrent delete", Build: func(s *historytest.Builder) {
			s.Put("a").End += 2 * historytest.OpDuration
			s.Delete("d")
			s.SetFinalState("d")
		}},
		{Name: "replaced by a write with unknown outcome", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Put("b", "a").Outcome = history.Unknown
			s.SetFinalState("b")
		}},
		{Name: "write with unknown outcome not applied", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Put("b", "a").Outcome = history.Unknown
			s.SetFinalState("a")
		}},
		{Name: "memory-durability write lost in a crash",
			Build: func(s *historytest.Builder) { s.Put("a").MemoryDurability = true; s.SetFinalState() },
			Edit:  func(run *history.Run) { run.Crashes = 1 }},
		{Name: "disks lost", Build: func(s *historytest.Builder) { s.Put("a"); s.SetFinalState() },
			Edit: func(run *history.Run) { run.DisksLost = 2 }},
		{Name: "last write wins", Policy: history.LWW,
			Build: func(s *historytest.Builder) { s.Put("a"); s.Put("b"); s.SetFinalState("b") }},
		{Name: "no copies", Build: func(s *historytest.Builder) { s.Put("a"); s.Delete("d"); s.SetFinalState("d").Copies = nil }},

		{Name: "deleted and purged", Build: func(s *historytest.Builder) { s.Put("a"); s.Delete("d", "a"); s.SetFinalState() }, Edit: setGCThreshold},
		{Name: "lost while a sibling's tombstone is purged",
			Build: func(s *historytest.Builder) { s.Put("a"); s.Put("b"); s.Delete("d", "a"); s.SetFinalState() },
			Edit:  setGCThreshold, Want: "put b"},
		{Name: "lost, not purged", Build: func(s *historytest.Builder) { s.Put("a"); s.SetFinalState() }, Edit: setGCThreshold, Want: "put a"},
		{Name: "lost", Build: func(s *historytest.Builder) { s.Put("a"); s.SetFinalState() }, Want: `(operation 0): put a ("value a") was acknowledged but is lost`},
		{Name: "sibling lost", Build: func(s *historytest.Builder) { s.Put("a"); s.Put("b"); s.SetFinalState("b") }, Want: "put a"},
		{Name: "lost on one owner", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.SetFinalState("a").Copies[1].Versions = nil
		}, Want: "owner n2 has neither"},
		{Name: "lost although its successor was not applied", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Put("b", "a").Outcome = history.Unknown
			s.Put("c")
			s.SetFinalState("c")
		}, Want: "put a"},
		{Name: "lost after a delete", Build: func(s *historytest.Builder) { s.Delete("d"); s.Put("a"); s.SetFinalState("d") }, Want: "put a"},
		{Name: "lost after a delete, no copies", Build: func(s *historytest.Builder) {
			s.Put("b")
			s.Delete("d", "b")
			s.Put("a")
			s.SetFinalState("d").Copies = nil
		}, Want: "put a"},
		{Name: "tombstone lost", Build: func(s *historytest.Builder) { s.Put("a"); s.Delete("d", "a"); s.SetFinalState("a") }, Want: "delete d"},
		{
			Name:  "memory-durability write lost without a crash",
			Build: func(s *historytest.Builder) { s.Put("a").MemoryDurability = true; s.SetFinalState() },
			Want:  "put a",
		},
		{Name: "fewer disks lost than acknowledged",
			Build: func(s *historytest.Builder) { s.Put("a"); s.SetFinalState() }, Want: "put a",
			Edit: func(run *history.Run) { run.DisksLost = 1 }},
		{Name: "lost after a read returned it", Build: func(s *historytest.Builder) {
			s.Put("a").Outcome = history.Unknown
			s.Read("a")
			s.SetFinalState()
		}, Want: "was returned by a read but is lost"},
	})
}

func TestDiskLossExcusesOnlyEarlierWrites(t *testing.T) {
	lostPut := func(s *historytest.Builder) {
		s.Put("a")
		s.Put("b").Acks = 1
		s.SetFinalState("a")
	}
	loseDiskAt := func(at time.Duration) func(*history.Run) {
		return func(run *history.Run) {
			run.DisksLost = 1
			run.DiskLossTimes = []time.Duration{at}
		}
	}
	historytest.RunCases(t, durable.Check, []historytest.Case{
		{Name: "loss after the write", Build: lostPut, Edit: loseDiskAt(time.Hour)},
		{Name: "loss before the write", Build: lostPut, Edit: loseDiskAt(0), Want: "was acknowledged but is lost"},
	})
}
