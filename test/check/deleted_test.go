package check_test

import (
	"math"
	"strconv"
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/check/deleted"
	"github.com/starling-db/starling/test/check/historytest"
	"github.com/starling-db/starling/test/history"
)

// returnAfterDelete overwrites a write repeatedly and deletes the item, whose final state is then that write.
// otherActors is added to the actor of its dot. If wasRead is set, a read has shown that copy before.
func returnAfterDelete(overwrites int, otherActors causal.Actor, wasRead bool) func(*historytest.Builder) {
	return func(s *historytest.Builder) {
		last := "a"
		s.Put(last)
		if wasRead {
			s.Read(last).Versions[0].Dot.Actor += otherActors
		}
		for i := range overwrites {
			s.Put(strconv.Itoa(i), last)
			last = strconv.Itoa(i)
		}
		s.Delete("d", last)
		s.SetFinalState("a").Read[0].Dot.Actor += otherActors // the replicas share the slice
	}
}

func TestDeletedCheck(t *testing.T) {
	historytest.RunCases(t, deleted.Check, []historytest.Case{
		{Name: "a stranded duplicate on a hot item", Build: returnAfterDelete(64, 1, false)},
		{Name: "a duplicate that the item remembers", Build: returnAfterDelete(62, 1, false), Want: "which was deleted"},
		{Name: "a duplicate that was read", Build: returnAfterDelete(64, 1, true), Want: "which was deleted"},
		{Name: "a deleted version on a hot item", Build: returnAfterDelete(64, 0, false), Want: "which was deleted"},
		{Name: "deleted", Build: func(s *historytest.Builder) { s.Put("a"); s.Delete("d", "a"); s.Read(); s.SetFinalState("d") }},
		{Name: "recreated", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Delete("d", "a")
			s.Put("b", "d")
			s.Read("b")
			s.SetFinalState("b")
		}},
		{Name: "sibling outside the delete's context", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Put("b")
			s.Delete("d", "a")
			s.Read("b", "d")
			s.SetFinalState("b", "d")
		}},
		{Name: "concurrent put", Build: func(s *historytest.Builder) {
			s.Put("a").End += 2 * historytest.OpDuration
			s.Delete("d")
			s.Read("a", "d")
			s.SetFinalState("a", "d")
		}},
		{Name: "delete with unknown outcome", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Delete("d", "a").Outcome = history.Unknown
			s.Read("a")
			s.SetFinalState("a")
		}},
		{Name: "read that began before the delete", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Read("a").End += 10 * historytest.OpDuration
			s.Delete("d", "a")
			s.SetFinalState("d")
		}},
		{Name: "sloppy delete", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Delete("d", "a").Strict = false
			s.Read("a")
			s.SetFinalState("d")
		}},
		{Name: "sloppy delete without a context", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Delete("d").Strict = false
			s.SetFinalState("a", "d")
		}},
		{Name: "memory-durability delete lost in a crash", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Delete("d", "a").MemoryDurability = true
			s.SetFinalState("a")
		},
			Edit: func(run *history.Run) { run.Crashes = 1 }},
		{Name: "last write wins", Policy: history.LWW, Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Delete("d")
			s.Read()
			s.Put("b")
			s.Read("b")
			s.SetFinalState("b")
		}},

		{Name: "resurrected in a read", Build: func(s *historytest.Builder) { s.Put("a"); s.Delete("d", "a"); s.Read("a") }, Want: "(operation 2): a strict read contains a"},
		{Name: "resurrected in the final read",
			Build: func(s *historytest.Builder) { s.Put("a"); s.Delete("d", "a"); s.SetFinalState("a") }, Want: "the final read contains a"},
		{Name: "resurrected after the tombstone was purged",
			Build: func(s *historytest.Builder) { s.Put("a"); s.Delete("d", "a"); s.SetFinalState("a") },
			Edit:  func(run *history.Run) { run.PurgedBefore = math.MaxInt64 }, Want: "the final read contains a"},
		{Name: "resurrected on an owner", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Delete("d", "a")
			s.SetFinalState("d").Copies[1].Versions = s.Versions("a")
		}, Want: "owner n2 contains a"},
		{Name: "resurrected after a delete without a context", Build: func(s *historytest.Builder) { s.Put("a"); s.Delete("d"); s.Read("a") }, Want: "was deleted by d (operation 1)"},
		{Name: "resurrected as a sibling of the tombstone",
			Build: func(s *historytest.Builder) { s.Put("a"); s.Delete("d"); s.SetFinalState("a", "d") }, Want: "the final read contains a"},
		{Name: "ancestor resurrected", Build: func(s *historytest.Builder) {
			s.Put("a")
			s.Put("b", "a")
			s.Delete("d", "b")
			s.Put("c", "d")
			s.SetFinalState("a", "c")
		}, Want: "contains a"},
		{Name: "write with unknown outcome resurrected", Build: func(s *historytest.Builder) {
			s.Put("a").Outcome = history.Unknown
			s.Read("a")
			s.Delete("d", "a")
			s.SetFinalState("a")
		}, Want: "contains a"},
		{Name: "resurrected in an LWW read", Policy: history.LWW, Build: func(s *historytest.Builder) { s.Put("a"); s.Delete("d"); s.Read("a") },
			Want: "(operation 2): a strict read contains a"},
		{Name: "resurrected in the final LWW read", Policy: history.LWW,
			Build: func(s *historytest.Builder) { s.Put("a"); s.Delete("d").Strict = false; s.SetFinalState("a") }, Want: "the final read contains a"},
	})
}
