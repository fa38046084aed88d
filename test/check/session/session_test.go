package session_test

import (
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/check/historytest"
	"github.com/starling-db/starling/test/check/session"
	"github.com/starling-db/starling/test/history"
)

func markRebalanced(run *history.Run) { run.HasUntimedRebalance = true }

// In writeAllReadOne, a read with R=1 misses a write with W=3. writeOneReadAll swaps the two quorums.
func writeAllReadOne(s *historytest.Builder) {
	a := s.Put("a")
	a.Quorum, a.Acks = 3, 3
	s.Read().Quorum = 1
}

func writeOneReadAll(s *historytest.Builder) {
	a := s.Put("a")
	a.Quorum, a.Acks = 1, 1
	s.Read().Quorum = 3
}

func markPurged(run *history.Run) { run.PurgedBefore = 1 << 30 }

// readAfterSiblingDelete deletes one of two siblings and reads the tombstone. A later read returns ids.
func readAfterSiblingDelete(delay time.Duration, ids ...string) func(*historytest.Builder) {
	return func(s *historytest.Builder) {
		s.Put("a")
		s.Put("b")
		s.Delete("d", "a")
		s.Read("b", "d")
		read := s.Read(ids...)
		read.Start += delay
		read.End += delay
	}
}

// readAfterBlindDelete deletes "a" without a context, while "b" is written. It reads the tombstone beside
// "b", and adds "c". Much later, a read returns ids. edit may modify the delete or add operations.
func readAfterBlindDelete(edit func(*historytest.Builder, *history.Op), ids ...string) func(*historytest.Builder) {
	return func(s *historytest.Builder) {
		s.Put("a")
		b, d := s.Put("b"), s.Delete("d")
		b.End = d.End
		s.Read("b", "d")
		s.Put("c")
		edit(s, d)
		read := s.Read(ids...)
		read.Start, read.End = time.Hour, time.Hour
	}
}

func TestPurgedDeleteWithoutContext(t *testing.T) {
	unchanged := func(*historytest.Builder, *history.Op) {}
	sloppy := func(_ *historytest.Builder, d *history.Op) { d.Strict = false }
	retried := func(_ *historytest.Builder, d *history.Op) { d.Attempts = 2 }
	deleteSibling := func(s *historytest.Builder, _ *history.Op) { s.Delete("e", "b") }
	cases := []historytest.Case{
		{Name: "only the tombstone is gone", Build: readAfterBlindDelete(unchanged, "b", "c")},
		{Name: "the sibling was deleted and purged", Build: readAfterBlindDelete(deleteSibling, "c")},
		{Name: "a retry may have deleted the sibling", Build: readAfterBlindDelete(retried, "c")},
		{Name: "a sloppy delete may have missed the value", Build: readAfterBlindDelete(sloppy, "a", "b", "c")},

		{Name: "the sibling is gone too", Build: readAfterBlindDelete(unchanged, "c"), Want: "misses put b"},
		{Name: "the deleted value is back", Build: readAfterBlindDelete(unchanged, "a", "b", "c"), Want: "misses delete d"},
	}
	for i := range cases {
		cases[i].Edit = markPurged
	}
	historytest.RunCases(t, session.Check, cases)
}

func TestCheck(t *testing.T) {
	historytest.RunCases(t, session.Check, []historytest.Case{
		{Name: "fresh", Build: func(s *historytest.Builder) { s.Put("a"); s.Read("a"); s.Put("b", "a"); s.Read("b") }},
		{Name: "a successor", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Put("b", "a").Outcome = history.Unknown
			s.Put("c", "b").Outcome = history.Unknown
			s.Read("c")
		}},
		{Name: "write still in flight", Build: func(s *historytest.Builder) { s.Put("a").End += 5 * historytest.OpDuration; s.Read() }},
		{Name: "write of another session ends as the read starts", Build: func(s *historytest.Builder) { s.Put("a").End += historytest.OpDuration; s.Read() }},
		{Name: "too small a W", Build: func(s *historytest.Builder) { s.Put("a").Quorum = 1; s.Read() }},
		{Name: "too small an R", Build: func(s *historytest.Builder) { s.Put("a"); s.Read("a"); s.Read().Quorum = 1 }},
		{Name: "a sloppy write", Build: func(s *historytest.Builder) { historytest.UseFallback(s.Put("a")); s.Read() }},
		{Name: "a sloppy write on owners", Build: func(s *historytest.Builder) { s.Put("a").Strict = false; s.Read() }, Want: "misses put a"},
		{Name: "a sloppy read", Build: func(s *historytest.Builder) { s.Put("a"); s.Read().Strict = false }},
		{Name: "returned at R=3, missed at R=2", Build: func(s *historytest.Builder) { // the read merged all replies, so one replica may be the only holder
			s.Put("a").Outcome = history.Unknown
			s.Read("a").Quorum = 3
			s.Read()
		}},
		{Name: "deleted", Build: func(s *historytest.Builder) { s.Put("a"); s.Delete("d"); s.Read() }},
		{Name: "delete with unknown outcome", Build: func(s *historytest.Builder) { s.Put("a"); s.Delete("d").Outcome = history.Unknown; s.Read() }},
		{Name: "concurrent delete", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Read().End += 2 * historytest.OpDuration
			s.Delete("d")
		}},
		{Name: "disks lost", Build: func(s *historytest.Builder) { s.Put("a"); s.Read() }, Edit: func(run *history.Run) { run.DisksLost = 1 }},
		{Name: "a new owner that lacks its data is read alone", Build: writeAllReadOne, Edit: markRebalanced},
		{Name: "the only holder is no longer an owner", Build: writeOneReadAll, Edit: markRebalanced},
		{Name: "memory-durability write lost in a crash",
			Build: func(s *historytest.Builder) { s.Put("a").MemoryDurability = true; s.Read("a"); s.Read() },
			Edit:  func(run *history.Run) { run.Crashes = 1 }},
		{Name: "last write wins", Policy: history.LWW, Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Put("b").Dot.HLC = 50 // the coordinator's clock lags
			s.Read("a")
			s.Delete("d")
			s.Read()
		}},
		{Name: "a purged tombstone beside a sibling", Build: readAfterSiblingDelete(causal.RetryWindow, "b"), Edit: markPurged},

		{Name: "a tombstone that is too recent to purge", Build: readAfterSiblingDelete(0, "b"), Edit: markPurged, Want: "misses delete d"},
		{Name: "a tombstone in a run without purges", Build: readAfterSiblingDelete(causal.RetryWindow, "b"), Want: "misses delete d"},
		{Name: "the value of a purged tombstone", Build: readAfterSiblingDelete(causal.RetryWindow, "a", "b"), Edit: markPurged, Want: "misses delete d"},
		{Name: "stale", Build: func(s *historytest.Builder) { s.Put("a"); s.Read() }, Want: "(operation 1): stale read"},
		{Name: "sibling missed", Build: func(s *historytest.Builder) { s.Put("a"); s.Put("b"); s.Read("b") }, Want: "misses put a"},
		{Name: "successor missed", Build: func(s *historytest.Builder) { s.Put("a"); s.Put("b", "a"); s.Read("a") }, Want: "misses put b"},
		{Name: "old sibling lost", Build: func(s *historytest.Builder) {
			s.Put("x")
			s.Put("a")
			s.Put("b", "a")
			s.Put("c", "b")
			s.Read("c")
		}, Want: "misses put x"},
		{Name: "stale with W=3, R=1", Build: writeAllReadOne, Want: "misses put a"},
		{Name: "stale with W=1, R=3", Build: writeOneReadAll, Want: "misses put a"},
		{Name: "stale quorum read after a rebalance", Build: func(s *historytest.Builder) { s.Put("a"); s.Read() }, Edit: markRebalanced, Want: "misses put a"},
		{Name: "non-monotonic quorum read after a rebalance", Build: func(s *historytest.Builder) {
			s.Put("a").Outcome = history.Unknown
			s.Read("a")
			s.Read()
		}, Edit: markRebalanced, Want: "non-monotonic read"},
		{Name: "own write missed", Build: func(s *historytest.Builder) { s.Put("a"); s.Read().Session = 0 }, Want: "read-your-writes violation"},
		{Name: "own write missed immediately", Build: func(s *historytest.Builder) {
			s.Put("a").End += historytest.OpDuration
			s.Read().Session = 0
		}, Want: "read-your-writes violation"},
		{Name: "non-monotonic across sessions", Build: func(s *historytest.Builder) {
			s.Put("a").Outcome = history.Unknown
			s.Read("a").Session = 2
			s.Read()
		}, Want: "non-monotonic read across sessions"},
		{Name: "non-monotonic in a session", Build: func(s *historytest.Builder) {
			s.Put("a").Outcome = history.Unknown
			s.Read("a")
			s.Read()
		}, Want: "non-monotonic read in a session"},
		{Name: "delete missed", Build: func(s *historytest.Builder) { s.Put("a"); s.Delete("d"); s.Read("a") }, Want: "misses delete d"},
		{Name: "put after a delete missed", Build: func(s *historytest.Builder) { s.Delete("d"); s.Put("a"); s.Read() }, Want: "misses put a"},
		{Name: "put missed before its delete", Build: func(s *historytest.Builder) { s.Put("a"); s.Read(); s.Delete("d", "a") }, Want: "misses put a"},
		{Name: "a lower dot", Policy: history.LWW, Build: func(s *historytest.Builder) { s.Put("a"); s.Put("b"); s.Read("a") }, Want: "misses put b"},
		{Name: "no dot", Policy: history.LWW, Build: func(s *historytest.Builder) { s.Delete("d"); s.Put("b"); s.Read() }, Want: "misses put b"},
		{Name: "regression to a lower dot", Policy: history.LWW, Build: func(s *historytest.Builder) {
			s.Put("a")
			historytest.UseFallback(s.Put("b"))
			s.Read("b")
			s.Read("a")
		}, Want: "non-monotonic read in a session"},
		{Name: "an old tombstone", Policy: history.LWW, Build: func(s *historytest.Builder) { s.Put("a"); s.Delete("d"); s.Read("a") }, Want: "misses delete d"},
	})
}
