// Package linear checks with Porcupine that single items are linearizable. It checks all items of
// linearizable buckets, and items of other buckets whose partition key begins with "register".
//
// For the "register" items, it considers only strict reads whose quorums intersect those of the
// strict writes (R+W>N) and those of earlier reads (2R>N, if they use the same R). Reads at
// different R are checked separately. Sloppy writes, writes at a lower W and writes of unknown
// outcome may take effect at any time after their start, or never. Refused writes never take
// effect. The check is skipped if disks were lost, or if the run has both memory-only writes and a
// crash.
//
// In a last-write-wins bucket, an item is a register that keeps the highest dot. Any number of
// sessions may write it, with or without a context.
//
// An item with siblings is not a register: two reads may each return a different concurrent write,
// which no sequential order explains. The checker therefore considers only segments of the history
// in which each write covers all earlier effective writes, as in read-modify-write by one session.
// A segment ends when a write begins that does not cover all earlier ones, and the next begins when
// a write that does is acknowledged.
package linear

import (
	"cmp"
	"fmt"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/starling-db/starling/test/check/item"
	"github.com/starling-db/starling/test/history"
)

// Name identifies the checker in violations and in history.Coverage.
const Name = "linear"

// Timeout bounds the search in one segment of one register. It has no effect in a testing/synctest
// bubble, where time does not advance during the search.
const Timeout = 10 * time.Second

const (
	concurrentWrites   history.Excuse = "concurrent writes"
	operationLimit     history.Excuse = "operation limit"
	unexplainedFailure history.Excuse = "condition failed on an unknown state"
)

// Check reports linearizability violations. It ignores registers for which the search gave up. Each
// response in a linearizable bucket is one case, and so is each strict quorum read of a register.
func Check(run *history.Run) []history.Violation {
	violations, _ := CheckWithTimeout(run, Timeout)
	return violations
}

// CheckWithTimeout is like Check, but also returns the registers for which the search gave up.
func CheckWithTimeout(
	run *history.Run, timeout time.Duration,
) (violations []history.Violation, undecided []history.Key) {
	tally := run.Coverage.Tally(Name)
	for _, it := range item.SplitByKey(run) {
		var found []history.Violation
		decided := true
		if it.Bucket.Policy == history.Linear {
			found, decided = checkLinearizable(it, tally)
		} else if strings.HasPrefix(it.Key.Partition, "register") {
			found, decided = checkRegister(it, tally, timeout)
		}
		if violations = append(violations, found...); !decided {
			undecided = append(undecided, it.Key)
		}
	}
	return violations, undecided
}

// checkRegister checks an item outside a linearizable bucket. decided is false if a search timed out.
func checkRegister(it *item.Item, tally history.Tally, timeout time.Duration) (out []history.Violation, decided bool) {
	// excuses holds, for each read, the reason of the last stage that it has reached.
	excuses := map[*history.Op]history.Excuse{}
	for _, read := range it.Reads {
		if it.QuorumsOverlap(read, read.Quorum) {
			excuses[read] = cmp.Or(it.DataLossExcuse(), history.ChangedOwners)
		}
	}
	decided = true
	for _, s := range segments(it, excuses) {
		excuse := history.NoExcuse
		switch s.check(timeout) {
		case porcupine.Illegal:
			out = append(out, s.violation(it, timeout))
		case porcupine.Unknown:
			excuse, decided = history.SearchLimit, false
		}
		for _, st := range s.steps {
			if !st.isWrite {
				excuses[st.op] = excuse
			}
		}
	}
	for _, excuse := range excuses {
		tally.Count(excuse, 1)
	}
	return out, decided
}

// noVersion stands for no write. It is the rank or write index of an item that was never written,
// and of a read that returned nothing.
const noVersion = -1

// segmentOp is a write or a read in the sequential model of a segment. Each write has a rank, which is
// its position in causal or dot order. The model is a max-register: it keeps the highest rank
// written.
type segmentOp struct {
	isWrite     bool
	rank        int // rank written or read
	hasSiblings bool
	start, end  time.Duration
	op          *history.Op
}

const never = time.Duration(1<<63 - 1)

// segment is a part of an item's history that is checked as a unit.
type segment struct {
	readQuorum  int
	initialRank int
	isTombstone func(rank int) bool
	steps       []segmentOp
}

// segments returns the checkable segments of each read group. It records in excuses why each read of
// a group may be in no segment.
func segments(it *item.Item, excuses map[*history.Op]history.Excuse) (out []*segment) {
	if it.DataLossExcuse() != history.NoExcuse {
		return nil
	}
	for _, g := range it.ReadGroups() {
		// Keep only reads whose results all later reads of the group must observe.
		g.Reads = slices.DeleteFunc(g.Reads, func(read *history.Op) bool { return !g.MustSeeResultOf(read) })
		for _, read := range g.Reads {
			if excuses[read] = concurrentWrites; it.Bucket.Policy == history.LWW {
				excuses[read] = history.UnknownDot
			}
		}
		switch {
		case len(g.Reads) == 0:
		case it.Bucket.Policy == history.LWW:
			out = append(out, segmentByDot(it, g))
		default:
			out = append(out, segmentsByContext(it, g)...)
		}
	}
	return out
}

// boundOpenEndedWrites shrinks the search space without changing the result. It handles open-ended
// writes, which may take effect at any time after their start. Those that no read observed are
// dropped, unless they are deletes. The others get an end time: the time at which an equal or
// higher rank is known to be present, because they can have no effect after that.
func (s *segment) boundOpenEndedWrites() {
	observed := map[int]bool{}
	// closed holds the steps that have an end time, sorted by descending rank. Each end is then
	// lowered to the earliest end of any step before it in the list.
	var closed []segmentOp
	for _, st := range s.steps {
		if !st.isWrite {
			observed[st.rank] = true
		}
		if st.end != never {
			closed = append(closed, st)
		}
	}
	slices.SortFunc(closed, func(a, b segmentOp) int { return b.rank - a.rank })
	for i := 1; i < len(closed); i++ {
		closed[i].end = min(closed[i].end, closed[i-1].end)
	}
	s.steps = slices.DeleteFunc(s.steps, func(st segmentOp) bool {
		return st.end == never && !observed[st.rank] && !s.isTombstone(st.rank)
	})
	for i := range s.steps {
		st := &s.steps[i]
		at := sort.Search(len(closed), func(j int) bool { return closed[j].rank < st.rank })
		if st.end == never && at > 0 {
			st.end = max(st.start, closed[at-1].end)
		}
	}
}

func (s *segment) check(timeout time.Duration) porcupine.CheckResult {
	return s.checkUntil(never, timeout)
}

// checkUntil checks all writes and the reads that completed by end.
func (s *segment) checkUntil(end, timeout time.Duration) porcupine.CheckResult {
	var ops []porcupine.Operation
	for i := range s.steps {
		st := &s.steps[i]
		if st.end <= end || st.isWrite {
			ops = append(ops, porcupine.Operation{ClientId: i, Input: st, Call: int64(st.start), Return: int64(st.end)})
		}
	}
	return porcupine.CheckOperationsTimeout(porcupine.Model{
		Init: func() any { return s.initialRank },
		Step: func(state, input, _ any) (bool, any) { return s.applyStep(state.(int), input.(*segmentOp)) },
	}, ops, timeout)
}

func (s *segment) applyStep(state int, st *segmentOp) (bool, any) {
	switch {
	case st.isWrite:
		return true, max(state, st.rank)
	case st.hasSiblings:
		return false, state
	case st.rank == noVersion:
		return state == noVersion || s.isTombstone(state), state
	default:
		return state == st.rank, state
	}
}

// violation reports the first read that makes the segment non-linearizable.
func (s *segment) violation(it *item.Item, timeout time.Duration) history.Violation {
	var reads []*segmentOp
	for i := range s.steps {
		if !s.steps[i].isWrite {
			reads = append(reads, &s.steps[i])
		}
	}
	slices.SortFunc(reads, func(a, b *segmentOp) int { return int(a.end - b.end) })
	at := sort.Search(len(reads), func(i int) bool { return s.checkUntil(reads[i].end, timeout) == porcupine.Illegal })
	op := reads[min(at, len(reads)-1)].op
	var observed []string
	for _, v := range op.Versions {
		observed = append(observed, fmt.Sprintf("%s (%q)", v.Write, v.Value))
	}
	return history.Violation{Checker: Name, Key: it.Key, Op: op.Index, Message: fmt.Sprintf(
		"not linearizable: no order of the writes and earlier reads at R=%d lets this read return %v",
		s.readQuorum, observed)}
}
