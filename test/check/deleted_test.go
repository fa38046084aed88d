package check_test

import (
	"math"
	"strconv"
	"testing"

	"github.com/starling-db/starling/test/check/deleted"
	"github.com/starling-db/starling/test/check/historytest"
	"github.com/starling-db/starling/test/history"
)

// strandedRetry is a history in which write "a" is overwritten repeatedly and deleted, and then reappears
// alone. The zero value is the history that the checkers excuse, provided that tombstones are purged.
type strandedRetry struct {
	fewerWrites int  // subtracted from 64
	sameDot     bool // the acknowledged copy reappears
	blindWrites bool // the later writes overwrite nothing
	// beforeDelete and afterDelete may add operations. They receive the copy that reappears.
	beforeDelete, afterDelete func(*historytest.Builder, history.Version)
	// editLast may modify the write that the delete has seen.
	editLast func(*history.Op)
}

func (h strandedRetry) build(s *historytest.Builder) {
	last := s.Put("a")
	stranded := s.Versions("a")[0]
	if !h.sameDot {
		stranded.Dot.Actor++
	}
	for i := range 64 - h.fewerWrites {
		if h.blindWrites {
			s.Put(strconv.Itoa(i))
		} else {
			last = s.Put(strconv.Itoa(i), string(last.Write))
		}
	}
	if h.editLast != nil {
		h.editLast(last)
	}
	if h.beforeDelete != nil {
		h.beforeDelete(s, stranded)
	}
	s.Delete("d", string(last.Write))
	if h.afterDelete != nil {
		h.afterDelete(s, stranded)
	}
	s.SetFinalState("a").Read[0] = stranded // the replicas share the slice
}

// readCopy adds a read that returns v beside the delete.
func readCopy(s *historytest.Builder, v history.Version) *history.Op {
	read := s.Read("a", "d")
	read.Versions[0] = v
	return read
}

func TestStrandedRetry(t *testing.T) {
	const returned = "which was deleted"
	deleteAgain := func(session int, saw ...string) func(*historytest.Builder, history.Version) {
		return func(s *historytest.Builder, v history.Version) {
			readCopy(s, v)
			s.Delete("e", saw...).Session = session
		}
	}
	readAlone := func(s *historytest.Builder, v history.Version) { s.Read("a").Versions[0] = v }
	var cases []historytest.Case
	for _, c := range []struct {
		name string
		strandedRetry
		want string
	}{
		{"stranded", strandedRetry{}, ""},
		{"read after the delete", strandedRetry{afterDelete: func(s *historytest.Builder, v history.Version) { readCopy(s, v) }}, ""},
		{"deleted again with the writer's old context", strandedRetry{afterDelete: deleteAgain(0, "a")}, ""},
		{"deleted again by a session that did not read it", strandedRetry{afterDelete: deleteAgain(2, "a")}, ""},

		{"request ID retained", strandedRetry{fewerWrites: 2}, returned},
		{"acknowledged copy", strandedRetry{sameDot: true}, returned},
		{"read before the delete", strandedRetry{beforeDelete: readAlone}, returned},
		{"nothing overwritten", strandedRetry{blindWrites: true}, returned},
		{"covered by the version vector", strandedRetry{editLast: func(op *history.Op) { op.Dot.Actor++ }}, returned},
		{"read and deleted again", strandedRetry{afterDelete: deleteAgain(1, "a", "d")}, returned},
	} {
		cases = append(cases, historytest.Case{Name: c.name, Build: c.build, Edit: setGCThreshold, Want: c.want})
	}
	historytest.RunCases(t, deleted.Check, append(cases,
		historytest.Case{Name: "tombstone gone without a purge", Build: strandedRetry{}.build, Want: returned}))
}

func TestDeletedCheck(t *testing.T) {
	historytest.RunCases(t, deleted.Check, []historytest.Case{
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
			historytest.UseFallback(s.Delete("d", "a"))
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

		{Name: "sloppy requests that only owners answered", Build: func(s *historytest.Builder) {
			for _, op := range []*history.Op{s.Put("a"), s.Delete("d"), s.Read("a", "d")} {
				op.Strict, op.ReadFromOwners = false, true
			}
		}, Want: "(operation 2): a read contains a"},
		{Name: "resurrected in a read", Build: func(s *historytest.Builder) { s.Put("a"); s.Delete("d", "a"); s.Read("a") }, Want: "(operation 2): a read contains a"},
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
			Want: "(operation 2): a read contains a"},
		{Name: "resurrected in the final LWW read", Policy: history.LWW,
			Build: func(s *historytest.Builder) { s.Put("a"); s.Delete("d").Strict = false; s.SetFinalState("a") }, Want: "the final read contains a"},
	})
}
