package check_test

import (
	"strconv"
	"testing"

	"github.com/starling-db/starling/test/check/historytest"
	"github.com/starling-db/starling/test/check/siblings"
	"github.com/starling-db/starling/test/history"
)

// reappearingWrite overwrites a write repeatedly, then returns it together with its last successor. If
// duplicate is set, the write reappears with a dot from another coordinator.
func reappearingWrite(overwrites int, duplicate bool) func(*historytest.Builder) {
	return func(s *historytest.Builder) {
		last := "a"
		s.Put(last)
		for i := range overwrites {
			s.Put(strconv.Itoa(i), last)
			last = strconv.Itoa(i)
		}
		read := s.Read("a", last)
		if duplicate {
			read.Versions[0].Dot.Actor++
		}
	}
}

func TestSiblingsCheck(t *testing.T) {
	historytest.RunCases(t, siblings.Check, []historytest.Case{
		{Name: "one version", Build: func(s *historytest.Builder) { s.Put("a"); s.Read("a"); s.SetFinalState("a") }},
		{Name: "two siblings", Build: func(s *historytest.Builder) { s.Put("a"); s.Put("b"); s.Read("a", "b"); s.SetFinalState("a", "b") }},
		{Name: "resolved", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Put("b")
			s.Put("c", "a", "b")
			s.Read("c")
			s.SetFinalState("c")
		}},
		{Name: "a tombstone beside a value", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Delete("d", "a")
			s.Put("b", "a")
			s.Read("d", "b")
			s.SetFinalState("d", "b")
		}},
		{Name: "a delete that raced", Build: func(s *historytest.Builder) {
			s.Put("a").End += 2 * historytest.OpDuration
			s.Delete("d")
			s.Read("a", "d")
			s.SetFinalState("a", "d")
		}},
		{Name: "a sloppy delete", Build: func(s *historytest.Builder) { s.Put("a"); s.Delete("d").Strict = false; s.SetFinalState("a", "d") }},
		{Name: "write with unknown outcome applied", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Put("b", "a").Outcome = history.Unknown
			s.Read("a")
			s.Read("b")
			s.SetFinalState("b")
		}},
		{Name: "write with unknown outcome not applied", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Put("b", "a").Outcome = history.Unknown
			s.Read("a")
			s.SetFinalState("a")
		}},
		{Name: "stale sloppy read", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Put("b", "a")
			s.Read("a").Strict = false
			s.SetFinalState("b")
		}},
		{Name: "successor lost in a crash", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Put("b", "a").MemoryDurability = true
			s.SetFinalState("a")
		}, Edit: func(run *history.Run) { run.Crashes = 1 }},

		{Name: "a duplicate on a hot item", Build: reappearingWrite(64, true)},
		{
			Name: "a duplicate that the item remembers", Build: reappearingWrite(63, true),
			Want: "together with a version that covers it",
		},
		{
			Name: "a replaced version on a hot item", Build: reappearingWrite(64, false),
			Want: "together with a version that covers it",
		},

		{Name: "covered at the end", Build: func(s *historytest.Builder) { s.Put("a"); s.Put("b", "a"); s.SetFinalState("a") }, Want: "still has put a"},
		{Name: "covered transitively", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Put("b", "a").Outcome = history.Unknown
			s.Put("c", "b")
			s.SetFinalState("a", "c")
		}, Want: "still has put a"},
		{Name: "kept with its successor", Build: func(s *historytest.Builder) { s.Put("a"); s.Put("b", "a"); s.SetFinalState("a", "b") }, Want: "still has put a"},
		{Name: "kept with a successor of unknown outcome", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Put("b", "a").Outcome = history.Unknown
			s.SetFinalState("a", "b")
		}, Want: "still has put a"},
		{Name: "covered by a write that a read returned", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Put("b", "a").Outcome = history.Unknown
			s.Read("b").Strict = false
			s.SetFinalState("a")
		}, Want: "still has put a"},
		{Name: "resurrected", Build: func(s *historytest.Builder) { s.Put("a"); s.Delete("d"); s.SetFinalState("a", "d") }, Want: "still has put a"},
		{Name: "covered version on one owner", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Put("b", "a")
			s.SetFinalState("b").Copies[0].Versions = s.Versions("a", "b")
		}, Want: "owner n1 still has put a"},
		{Name: "twice", Build: func(s *historytest.Builder) { s.Put("a"); s.SetFinalState("a", "a") }, Want: "twice"},
		{Name: "missing", Build: func(s *historytest.Builder) { s.Put("a"); s.Put("b"); s.SetFinalState("b") }, Want: "lacks put a"},
		{Name: "a missing tombstone", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Delete("d", "a")
			s.Put("b")
			s.SetFinalState("b")
		}, Want: "lacks delete d"},
		{Name: "read returns a version and its successor", Build: func(s *historytest.Builder) { s.Put("a"); s.Put("b", "a"); s.Read("a", "b").Strict = false },
			Want: "a read returns put a"},
		{Name: "read returns a version and its transitive successor", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Put("b", "a")
			s.Put("c", "b").Outcome = history.Unknown
			s.Read("c", "a").Strict = false
		}, Want: "a read returns put a"},
		{Name: "read returns a deleted version and its tombstone", Build: func(s *historytest.Builder) { s.Put("a"); s.Delete("d"); s.Read("a", "d").Strict = false },
			Want: "a read returns put a"},
		{Name: "stale strict read", Build: func(s *historytest.Builder) { s.Put("a"); s.Put("b", "a"); s.Read("a") },
			Want: "a read of 2 owners returns put a"},
		{Name: "strict read misses a delete", Build: func(s *historytest.Builder) { s.Put("a"); s.Delete("d"); s.Read("a") },
			Want: "already covered at its start by delete d"},
	})
}

// An optimistic delete through a stale coordinator stands beside the old value until its completion. TestOptimisticSets in
// test/sim produces that state on a cluster.
func TestSiblingsCheckOfOptimisticDeletes(t *testing.T) {
	beside := func(edit func(del, read *history.Op), final ...string) func(*historytest.Builder) {
		return func(s *historytest.Builder) {
			s.Put("a")
			del := s.Delete("d")
			del.MayBeOptimistic = true
			edit(del, s.Read("a", "d"))
			s.SetFinalState(final...)
		}
	}
	overlaps := func(del, read *history.Op) { del.End = read.End }
	fails := func(del, _ *history.Op) { del.Outcome = history.Unknown }
	const together = "together with a version that covers it"
	historytest.RunCases(t, siblings.Check, []historytest.Case{
		{Name: "a read during the call", Build: beside(overlaps, "d")},
		{Name: "a read of one owner", Build: beside(func(_, read *history.Op) { read.Quorum = 1 }, "d")},
		{Name: "the call fails", Build: beside(fails, "a", "d")},

		{Name: "a quorum read after the call", Build: beside(func(_, _ *history.Op) {}, "d"), Want: "already covered at its start"},
		{Name: "no completion", Build: beside(overlaps, "a", "d"), Want: "still has put a"},
		{Name: "it names no expiry", Build: beside(func(del, read *history.Op) { del.End, del.MayBeOptimistic = read.End, false }, "d"), Want: together},
		{Name: "it has a session token", Build: beside(func(del, read *history.Op) { del.End, del.HasToken = read.End, true }, "d"), Want: together},
		{Name: "W is below a majority", Build: beside(func(del, read *history.Op) { del.End, del.Quorum = read.End, 1 }, "d"), Want: together},
	})
}

// TestSiblingsCheckOfLocalDeletes uses three replicas in each of three datacenters.
func TestSiblingsCheckOfLocalDeletes(t *testing.T) {
	type level func(*history.Op)
	at := func(n int, name history.DatacenterLevel) level {
		return func(op *history.Op) { op.Quorum, op.Acks, op.Level = n, n, name }
	}
	local, quorum, each := at(2, history.LocalQuorum), at(5, ""), at(6, history.EachQuorum)
	survives := func(put, del level, context ...string) func(*historytest.Builder) {
		return func(s *historytest.Builder) {
			put(s.Put("a"))
			del(s.Delete("d", context...))
			s.Read("a", "d")
			s.SetFinalState("a", "d")
		}
	}
	const covered = "a read returns put a"
	cases := []historytest.Case{
		{Name: "misses a quorum write", Build: survives(quorum, local)},
		{Name: "misses seven replicas", Build: survives(at(7, ""), local)},
		{Name: "misses eight replicas", Build: survives(at(8, ""), local), Want: covered},
		{Name: "misses an each_quorum write", Build: survives(each, local), Want: covered},
		{Name: "with a context", Build: survives(quorum, local, "a"), Want: covered},
		{Name: "W=2 reads a majority", Build: survives(quorum, at(2, "")), Want: covered},
		{Name: "each_quorum reads a majority", Build: survives(quorum, each), Want: covered},
		{Name: "an each_quorum write follows the missed write", Build: func(s *historytest.Builder) {
			quorum(s.Put("a"))
			each(s.Put("b"))
			local(s.Delete("d"))
			s.SetFinalState("a", "b", "d")
		}, Want: "still has put b"},
		{Name: "a quorum delete follows", Build: func(s *historytest.Builder) {
			quorum(s.Put("a"))
			local(s.Delete("d"))
			quorum(s.Delete("e"))
			s.SetFinalState("a", "e")
		}, Want: "still has put a"},
	}
	for i := range cases {
		cases[i].Edit = func(run *history.Run) {
			run.Buckets[historytest.Key.Bucket] = history.Bucket{Policy: history.Siblings, N: 9}
		}
	}
	historytest.RunCases(t, siblings.Check, cases)
}
