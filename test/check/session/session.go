// Package session checks the freshness guarantees of quorums. Once owners have acknowledged a write
// or a strict read has returned it, every later read with an overlapping quorum must return that
// write or a successor:
//
//   - A write at W is on W owners, so a read at R overlaps it if R+W>N.
//   - The result of a read at R is on R owners if their responses agreed, and on N-R+1 if they had
//     to be merged. A later read at R' overlaps it if min(R, N-R+1)+R' > N. For reads at the same
//     level, that is 2R>N.
//   - A sloppy read counts only with the owners that must confirm it: half of them, rounded up, or R if that
//     is less. It is exempt if it is marked as stale, which at a majority requires that it returns a value.
//   - A read at local_quorum overlaps a write at local_quorum in the same datacenter.
//
// Within a session these are the read-your-writes and monotonic-reads guarantees, but they also
// hold across sessions. They do not apply once a disk has lost synced data, or to memory-only
// writes after a crash. item.ReadGroup lists the exceptions that apply while an item changes
// owners.
//
// CheckTokens checks the guarantees of session tokens, which apply at every consistency level.
package session

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/starling-db/starling/test/check/item"
	"github.com/starling-db/starling/test/history"
)

// Name identifies the checker in violations and in history.Coverage.
const Name = "session"

// Check reports reads that miss a write without saying so. Each read that follows a write or a
// nonempty read with an overlapping quorum is one case.
func Check(run *history.Run) (out []history.Violation) {
	tally := run.Coverage.Tally(Name)
	for _, it := range item.SplitByKey(run) {
		earlier := slices.DeleteFunc(slices.Clone(it.Reads), func(r *history.Op) bool { return len(r.Versions) == 0 })
		cases := it.Obligations(append(earlier, it.WriteOps(func(int) bool { return true })...))
		if run.DisksLost == 0 {
			for _, g := range it.ReadGroups() {
				s := &groupChecker{it: it, group: g, cases: cases}
				s.run(newRequirements(it))
				out = append(out, s.violations...)
			}
		}
		for _, c := range cases {
			tally.Count(c.Excuse, 1)
		}
		out = append(out, checkStaleMarks(it)...)
	}
	return out
}

// checkStaleMarks reports the reads at quorum or above that call an item absent, although they admit that they may
// have missed a write. No loss of data excuses that.
func checkStaleMarks(it *item.Item) (out []history.Violation) {
	for _, read := range it.Reads {
		isQuorum := read.Quorum > it.Bucket.N/2 || read.Level != ""
		if read.Stale && isQuorum && !slices.ContainsFunc(read.Versions, func(v history.Version) bool { return !v.Tombstone }) {
			out = append(out, history.Violation{
				Checker: Name, Key: it.Key, Op: read.Index, Message: "a read at quorum is marked as stale, but has no value",
			})
		}
	}
	return out
}

// observation is an operation that acknowledged or returned a write. After the operation has ended,
// all reads of a group must return that write or a successor.
type observation struct {
	writeIndex int
	op         *history.Op // the acknowledged write, or the read that returned it
	version    history.Version
}

// requirements tracks the versions that reads must return under a bucket's policy.
type requirements interface {
	// add records that all subsequent reads must return the write of e or a successor.
	add(e observation)
	// firstUnmet returns a requirement that read violates. The second argument holds additional
	// requirements that apply to this read only.
	firstUnmet(read *history.Op, own []observation) verdict
}

// verdict is the result of checking one read.
type verdict struct {
	// unmet is a requirement that the read violates, or nil.
	unmet *observation
	// excuse is set if the read passes only because of an exception.
	excuse history.Excuse
}

func newRequirements(it *item.Item) requirements {
	if it.Bucket.Policy.SingleVersion() {
		return newLWWRequirements(it)
	}
	return newSiblingRequirements(it)
}

// groupChecker checks the reads of one group in order of their start time.
type groupChecker struct {
	it         *item.Item
	group      *item.ReadGroup
	cases      map[*history.Op]item.Obligation // by read; run adds the excuses that it uses
	violations []history.Violation
}

func (s *groupChecker) run(d requirements) {
	events := s.observations()
	next := 0
	// tied holds the observations that ended exactly when the read began. They constrain the read
	// only if they belong to the same session.
	var tied []observation
	for _, read := range s.group.Reads {
		if len(s.violations) == item.MaxViolations {
			s.cases[read] = item.Obligation{Excuse: history.ViolationLimit}
			continue
		}
		for ; next < len(events) && events[next].op.End < read.Start; next++ {
			d.add(events[next])
		}
		tied = tied[:0]
		for i := next; i < len(events) && events[i].op.End == read.Start; i++ {
			if item.HappensBefore(events[i].op, read) {
				tied = append(tied, events[i])
			}
		}
		if v := d.firstUnmet(read, tied); v.unmet != nil {
			s.violations = append(s.violations, history.Violation{
				Checker: Name, Key: s.it.Key, Op: read.Index, Message: s.message(*v.unmet, read),
			})
		} else if v.excuse != history.NoExcuse {
			s.cases[read] = item.Obligation{Excuse: v.excuse}
		}
	}
}

func (s *groupChecker) message(e observation, read *history.Op) string {
	kind, evidence := "stale read", fmt.Sprintf("acknowledged at %v", e.op.End)
	if e.op.Session == read.Session {
		kind = "read-your-writes violation"
	}
	if e.op.Kind == history.Read {
		kind = "non-monotonic read across sessions"
		evidence = fmt.Sprintf("returned by operation %d, which ended at %v", e.op.Index, e.op.End)
		if e.op.Session == read.Session {
			kind = "non-monotonic read in a session"
		}
	}
	w := s.it.Writes[e.writeIndex].Op
	return fmt.Sprintf(
		"%s: read with R=%d, N=%d, started at %v, misses %s %s (%q, operation %d), %s, and returns no successor",
		kind, s.group.R, s.it.Bucket.N, read.Start, w.Kind, w.Write, w.Value, w.Index, evidence)
}

// observations returns the observations that constrain the group's reads, ordered by end time.
func (s *groupChecker) observations() (out []observation) {
	for p := range s.it.Writes {
		if w := &s.it.Writes[p]; s.group.MustSeeWrite(p) {
			out = append(out, observation{p, w.Op, history.Version{
				Write: w.Op.Write, Dot: w.Op.Dot, Tombstone: w.Op.Kind == history.Delete,
			}})
		}
	}
	for _, op := range s.it.Reads {
		if !s.group.MustSeeResultOf(op) {
			continue
		}
		for _, v := range op.Versions {
			if p, ok := s.it.WriteIndex(v.Write); ok && s.it.ObservedIsDurable(p) {
				out = append(out, observation{p, op, v})
			}
		}
	}
	slices.SortStableFunc(out, func(a, b observation) int { return cmp.Compare(a.op.End, b.op.End) })
	return out
}
