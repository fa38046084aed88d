package check_test

import (
	"testing"
	"time"

	"github.com/starling-db/starling/test/check/deleted"
	"github.com/starling-db/starling/test/check/durable"
	"github.com/starling-db/starling/test/check/historytest"
	"github.com/starling-db/starling/test/check/session"
	"github.com/starling-db/starling/test/check/siblings"
	"github.com/starling-db/starling/test/history"
)

// confirmed makes op a sloppy request in which a fallback may have taken part, but that the owners had to confirm.
func confirmed(op *history.Op) *history.Op {
	op.Strict, op.NeedsOwners = false, true
	return op
}

func withOwners(n int) func(*history.Run) {
	return func(run *history.Run) {
		run.Buckets[historytest.Key.Bucket] = history.Bucket{Policy: history.Siblings, N: n}
	}
}

func TestSloppyReadsDenyNoWrite(t *testing.T) {
	type builder = historytest.Builder
	// missedAt lets a read at R=r miss a write that the given numbers of owners and fallbacks have acknowledged.
	missedAt := func(r, owners, fallbacks int) func(*builder) {
		return func(s *builder) {
			a := confirmed(s.Put("a"))
			a.Quorum, a.Acks, a.Fallbacks = owners+fallbacks, owners+fallbacks, fallbacks
			confirmed(s.Read()).Quorum = r
		}
	}
	missedIn := func(datacenter string) func(*builder) {
		return func(s *builder) {
			a, read := s.Put("a"), s.Read()
			a.Level, a.Datacenter, read.Level, read.Datacenter = history.LocalQuorum, "eu", history.LocalQuorum, datacenter
		}
	}
	const missed, noValue = "misses put a", "marked as stale, but has no value"
	historytest.RunCases(t, session.Check, []historytest.Case{
		{Name: "absent", Build: missedAt(2, 2, 0), Want: missed},
		{Name: "absent under last-write-wins", Policy: history.LWW, Build: missedAt(2, 2, 0), Want: missed},
		{Name: "one owner acknowledged", Build: missedAt(2, 1, 1)},
		{Name: "two owners and a fallback acknowledged", Build: missedAt(2, 2, 1), Want: missed},
		{Name: "R=1", Build: missedAt(1, 2, 0)},
		{Name: "R=3 needs only two owners", Build: missedAt(3, 1, 0)},
		{Name: "a majority of four", Build: missedAt(3, 3, 0), Edit: withOwners(4), Want: missed},
		{Name: "half of four", Build: missedAt(3, 2, 1), Edit: withOwners(4)},
		{Name: "lost disk", Build: missedAt(2, 2, 0), Edit: func(run *history.Run) { run.DisksLost = 1 }},
		{Name: "same datacenter", Build: missedIn("eu"), Edit: withOwners(5), Want: missed},
		{Name: "other datacenter", Build: missedIn("us"), Edit: withOwners(5)},
		{Name: "missing from a page", Build: func(s *builder) { s.Put("a"); confirmed(s.Read()).FromQuery = true }, Want: missed},
		{Name: "missing sibling", Build: func(s *builder) { s.Put("a"); s.Put("b"); confirmed(s.Read("b")) }, Want: missed},
		{Name: "missing sibling, marked", Build: func(s *builder) { s.Put("a"); s.Put("b"); confirmed(s.Read("b")).Stale = true }},
		{Name: "result that only fallbacks may hold", Build: func(s *builder) {
			historytest.UseFallback(s.Put("a"))
			confirmed(s.Read("a"))
			s.Read()
		}},
		{Name: "stale and absent", Build: func(s *builder) { confirmed(s.Read()).Stale = true }, Want: noValue},
		{Name: "stale tombstone", Build: func(s *builder) { s.Delete("d"); confirmed(s.Read("d")).Stale = true }, Want: noValue},
		{Name: "stale and absent at R=1", Build: func(s *builder) {
			read := confirmed(s.Read())
			read.Stale, read.Quorum = true, 1
		}},
	})
}

// TestValueUnderPurgedTombstone reads an item long after its last write, as queries do.
func TestValueUnderPurgedTombstone(t *testing.T) {
	readAfter := func(wait time.Duration, deletedWrite string) func(*historytest.Builder) {
		return func(s *historytest.Builder) {
			s.Put("a")
			s.Read("a")
			s.Put("b")
			s.Delete("d", deletedWrite)
			s.Put("c")
			read := s.Read("c")
			if deletedWrite == "a" {
				read.Versions = s.Versions("b", "c")
			}
			read.Start, read.End = read.Start+wait, read.End+wait
		}
	}
	const missed = "misses put a"
	historytest.RunCases(t, session.Check, []historytest.Case{
		{Name: "purged", Build: readAfter(time.Hour, "a"), Edit: setGCThreshold},
		{Name: "too early for a purge", Build: readAfter(0, "a"), Edit: setGCThreshold, Want: missed},
		{Name: "another value was deleted", Build: readAfter(time.Hour, "b"), Edit: setGCThreshold, Want: missed},
		{Name: "no purge", Build: readAfter(time.Hour, "a"), Want: "misses delete d"},
	})
}

func TestSloppyDeletesRemoveEarlierWrites(t *testing.T) {
	type builder = historytest.Builder
	historytest.RunCases(t, deleted.Check, []historytest.Case{
		{Name: "value survives", Build: func(s *builder) {
			s.Put("a")
			historytest.UseFallback(confirmed(s.Delete("d")))
			s.SetFinalState("a", "d")
		}, Want: "the final read contains a"},
		{Name: "value on a fallback survives", Build: func(s *builder) {
			historytest.UseFallback(s.Put("a"))
			confirmed(s.Delete("d"))
			s.SetFinalState("a", "d")
		}},
		{Name: "deleted value is read", Build: func(s *builder) {
			s.Put("a")
			confirmed(s.Delete("d"))
			confirmed(s.Read("a"))
		}, Want: "a read contains a"},
		{Name: "deleted value is read, marked", Build: func(s *builder) {
			s.Put("a")
			confirmed(s.Delete("d"))
			confirmed(s.Read("a")).Stale = true
		}},
	})
}

func TestSets(t *testing.T) {
	type builder = historytest.Builder
	historytest.RunCases(t, siblings.Check, []historytest.Case{
		{Name: "replaces", Build: func(s *builder) { s.Put("a"); s.Put("b"); s.Set("c"); s.Read("c"); s.SetFinalState("c") }},
		{Name: "leaves a sibling", Build: func(s *builder) { s.Put("a"); s.Set("b"); s.SetFinalState("a", "b") }, Want: "still has put a"},
		{Name: "spares a later request ID", Build: func(s *builder) { s.Put("b"); s.Set("a"); s.SetFinalState("a", "b") }, Want: "still has put b"},
		{Name: "retry spares a later request ID", Build: func(s *builder) {
			s.Put("b")
			s.Set("a").Attempts = 2
			s.SetFinalState("a", "b")
		}, Want: "still has put b"},
		{Name: "retry spares an earlier request ID", Build: func(s *builder) {
			s.Put("a")
			s.Set("b").Attempts = 2
			s.SetFinalState("a", "b")
		}, Want: "still has put a"},
		{Name: "leaves a sibling after a sloppy read", Build: func(s *builder) {
			s.Put("a")
			confirmed(s.Set("b"))
			s.SetFinalState("a", "b")
		}},
		{Name: "leaves a sibling after a read of the owners", Build: func(s *builder) {
			s.Put("a")
			confirmed(s.Set("b")).ReadFromOwners = true
			s.SetFinalState("a", "b")
		}, Want: "still has put a"},
	})
	historytest.RunCases(t, durable.Check, []historytest.Case{
		{Name: "replaces a later write", Build: func(s *builder) { s.Set("a"); s.Put("b"); s.SetFinalState("a") }, Want: "put b"},
		{Name: "hides no loss", Build: func(s *builder) { s.Put("a"); s.Set("b"); s.SetFinalState() }, Want: "is lost"},
		{Name: "is deleted", Build: func(s *builder) { s.Put("a"); s.Set("b"); s.Delete("d", "b"); s.SetFinalState("d") }},
		{Name: "is deleted before another write", Build: func(s *builder) {
			s.Set("a").Outcome = history.Unknown
			s.Delete("d", "a")
			s.Put("b")
			s.SetFinalState("d")
		}, Want: "put b"},
	})
}
