package check_test

import (
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/test/check"
	"github.com/starling-db/starling/test/check/historytest"
	"github.com/starling-db/starling/test/history"
)

// TestStaleReadsDuringOwnerChanges checks which stale reads are allowed while an item changes
// owners. The change starts at 10 s, streaming ends at 20 s, and all hints are delivered by 30 s.
func TestStaleReadsDuringOwnerChanges(t *testing.T) {
	const stale, excused = true, false
	for _, c := range []struct {
		name            string
		w, r            int
		writeAt, readAt time.Duration // in seconds; each operation takes 1 s
		defaults        [2]int        // R and W
		partition       string        // partition key that changes owners; defaults to the item's
		want            bool
	}{
		{name: "quorums during the change", w: 2, r: 2, writeAt: 5, readAt: 15, want: stale},
		{name: "read at all of a write at quorum", w: 2, r: 3, writeAt: 5, readAt: 15, want: stale},
		{name: "read at quorum of a write at all", w: 3, r: 2, writeAt: 5, readAt: 15, want: stale},

		{name: "read at one before the change", w: 3, r: 1, writeAt: 5, readAt: 8, want: stale},
		{name: "read at one that ends in the change", w: 3, r: 1, writeAt: 5, readAt: 9, want: excused},
		{name: "read at one from a new owner", w: 3, r: 1, writeAt: 5, readAt: 15, want: excused},
		{name: "read at one from a former owner", w: 3, r: 1, writeAt: 12, readAt: 20, want: excused},
		{name: "read at one after streaming", w: 3, r: 1, writeAt: 5, readAt: 21, want: stale},
		{name: "read at one of another item", w: 3, r: 1, writeAt: 5, readAt: 15, partition: "other", want: stale},
		{name: "read at one by default", w: 3, r: 1, writeAt: 5, readAt: 15, defaults: [2]int{1, 3}, want: stale},
		{name: "defaults that do not overlap", w: 3, r: 1, writeAt: 5, readAt: 15, defaults: [2]int{1, 1}, want: excused},

		{name: "write at one, read before the change", w: 1, r: 3, writeAt: 5, readAt: 8, want: stale},
		{name: "write at one before the change", w: 1, r: 3, writeAt: 5, readAt: 15, want: excused},
		{name: "write at one that waits as a hint", w: 1, r: 3, writeAt: 20, readAt: 30, want: excused},
		{name: "write at one after streaming", w: 1, r: 3, writeAt: 21, readAt: 25, want: stale},
		{name: "write at one, read after the hints", w: 1, r: 3, writeAt: 15, readAt: 31, want: stale},
		{name: "write at one of another item", w: 1, r: 3, writeAt: 5, readAt: 15, partition: "other", want: stale},
		{name: "write at one by default", w: 1, r: 3, writeAt: 5, readAt: 15, defaults: [2]int{3, 1}, want: stale},
		{name: "quorums below the defaults", w: 2, r: 2, writeAt: 5, readAt: 15, defaults: [2]int{1, 3}, want: excused},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := historytest.New(history.Siblings)
			s.Put("a").Quorum = 3
			setQuorumAndTime(s.Delete("d", "a"), c.w, c.writeAt)
			setQuorumAndTime(s.Read("a"), c.r, c.readAt)
			run := withOwnerChange(s, c.partition)
			run.Buckets[historytest.Key.Bucket] = history.Bucket{Policy: history.Siblings, N: 3, R: c.defaults[0], W: c.defaults[1]}
			var want []string
			if c.want == stale {
				want = []string{"siblings", "deleted", "session"}
			}
			expectCheckers(t, run, want)
		})
	}
}

// TestMonotonicReadsDuringOwnerChanges checks a write with an unknown outcome that one read returns and a
// later read misses. The item is a register, so the linearizability checker applies too.
func TestMonotonicReadsDuringOwnerChanges(t *testing.T) {
	for _, c := range []struct {
		name              string
		first, second     int // R
		firstAt, secondAt time.Duration
		want              []string
	}{
		{"quorums", 2, 2, 5, 15, []string{"session", "linear"}},
		{"quorum, then all", 2, 3, 5, 15, []string{"session"}},
		{"all, before the change", 3, 3, 5, 8, []string{"session", "linear"}},
		{"all, from an owner that leaves", 3, 3, 5, 15, nil},
		{"one, from an owner that leaves", 1, 3, 5, 15, nil},
		{"all, after streaming", 3, 3, 21, 25, []string{"session", "linear"}},
		{"all, across the change", 3, 3, 5, 31, []string{"session", "linear"}},
	} {
		for _, policy := range []history.Policy{history.Siblings, history.LWW} {
			t.Run(c.name+"/"+string(policy), func(t *testing.T) {
				s := historytest.New(policy)
				s.Put("a")
				s.Put("b", "a").Outcome = history.Unknown
				setQuorumAndTime(s.Read("b"), c.first, c.firstAt)
				setQuorumAndTime(s.Read("a"), c.second, c.secondAt)
				run := withOwnerChange(s, "register")
				for i := range run.Ops {
					run.Ops[i].Key.Partition = "register"
				}
				expectCheckers(t, run, c.want)
			})
		}
	}
}

func setQuorumAndTime(op *history.Op, quorum int, second time.Duration) {
	op.Quorum, op.Start, op.End = quorum, second*time.Second, (second+1)*time.Second
}

func withOwnerChange(s *historytest.Builder, partition string) *history.Run {
	if partition == "" {
		partition = historytest.Key.Partition
	}
	run := s.History()
	for i := range run.Ops {
		if op := &run.Ops[i]; op.Kind != history.Read {
			op.Acks = op.Quorum
		}
	}
	run.OwnerChanges = []history.OwnerChange{{
		Bucket: historytest.Key.Bucket, Partition: partition,
		Start: 10 * time.Second, Streamed: 20 * time.Second, HintsDrainedAt: 30 * time.Second,
	}}
	return run
}

func expectCheckers(t *testing.T, run *history.Run, want []string) {
	t.Helper()
	violations := check.All(run)
	var got []string
	for _, v := range violations {
		got = append(got, v.Checker)
	}
	if !slices.Equal(slices.Compact(got), want) {
		t.Errorf("violations %v, want them from the checkers %v", violations, want)
	}
}
