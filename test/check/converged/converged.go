// Package converged checks that replicas converge after all faults have ended. All owners of an
// item must hold identical bytes, including causal histories. Other nodes must hold no copy,
// because fallbacks delete theirs after hinted handoff. All hints must be delivered within
// [MaxHandoffTime]. A node that never returned excuses remaining hints and fallback copies, but not
// differences between owners. Only the marks of retries may need a repair in addition to the hints. If a hint
// was lost, the request ID of a retry under last-write-wins may stay on some owners only.
package converged

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/history"
)

// Name identifies the checker in violations and in history.Coverage.
const Name = "converged"

// MaxHandoffTime is the time allowed for delivering all hints once all nodes are back.
const MaxHandoffTime = 60 * time.Second

// UnhintedMark means that a lookup has marked only some owners. A mark gets no hint, and waits for a repair.
const UnhintedMark history.Excuse = "mark without a hint"

// UnhintedRequestID means that a retry has added its ID to the history of a last-write-wins version, and that the
// hint for an owner was lost. Only the retry's quorum needs the ID, and repairs do not compare histories.
const UnhintedRequestID history.Excuse = "request ID without a hint"

const (
	removedNode      history.Excuse = "removed node"
	hintsNotMeasured history.Excuse = "hints not measured"
)

// Check validates the replicas and hints at the end of the run. Each replica other than an item's
// first owner is one case, and so are each node's hints and the duration of the handoff.
func Check(run *history.Run) []history.Violation {
	c := &checker{run: run, tally: run.Coverage.Tally(Name)}
	if len(run.RemovedNodes) > 0 {
		c.handoffExcuse = removedNode
	}
	for _, f := range run.Finals {
		c.checkReplicas(f)
	}
	c.checkHints()
	return c.violations
}

type checker struct {
	run   *history.Run
	tally history.Tally
	// handoffExcuse is the reason why hints and fallback copies may remain.
	handoffExcuse history.Excuse
	violations    []history.Violation
}

func (c *checker) report(key history.Key, format string, args ...any) {
	c.violations = append(c.violations, history.Violation{
		Checker: Name, Key: key, Op: -1, Message: fmt.Sprintf(format, args...),
	})
}

func (c *checker) checkReplicas(f history.FinalState) {
	if len(f.Copies) == 0 {
		c.tally.Count(history.NoReplicas, 1)
	}
	var first *history.ReplicaState
	for i := range f.Copies {
		replica := &f.Copies[i]
		switch {
		case !replica.Owner:
			c.tally.Count(c.handoffExcuse, 1)
			if len(replica.State) > 0 && c.handoffExcuse == history.NoExcuse {
				c.report(f.Key, "%s is not an owner but still has a copy: %s", replica.Node, formatVersions(replica.Versions))
			}
		case first == nil:
			first = replica
		case bytes.Equal(first.State, replica.State):
			c.tally.Judge(1)
		case bytes.Equal(afterGC(first.State, c.run.PurgedBefore), afterGC(replica.State, c.run.PurgedBefore)):
			c.tally.Count(history.Purged, 1)
		case f.CopiesPrecedeRead && DifferOnlyInMarks(afterGC(first.State, c.run.PurgedBefore), afterGC(replica.State, c.run.PurgedBefore)):
			c.tally.Count(UnhintedMark, 1)
		case !f.CopiesPrecedeRead && c.run.Buckets[f.Key.Bucket].Policy == history.LWW &&
			bytes.Equal(withoutReplacedIDs(first.State), withoutReplacedIDs(replica.State)):
			c.tally.Count(UnhintedRequestID, 1)
		default:
			c.tally.Judge(1)
			c.report(f.Key, "owners differ: %s has %d bytes: %s; %s has %d bytes: %s%s",
				first.Node, len(first.State), formatVersions(first.Versions), replica.Node,
				len(replica.State), formatVersions(replica.Versions), formatExtras(first, replica)+formatExtras(replica, first))
		}
	}
}

func (c *checker) checkHints() {
	if c.run.HintsLeft == nil && c.run.HandoffDuration == 0 {
		c.tally.Count(hintsNotMeasured, 1)
		return
	}
	c.tally.Count(c.handoffExcuse, len(c.run.HintsLeft)+1)
	if c.handoffExcuse != history.NoExcuse {
		return
	}
	for _, node := range slices.Sorted(maps.Keys(c.run.HintsLeft)) {
		if n := c.run.HintsLeft[node]; n > 0 {
			c.report(history.Key{}, "%s has %d undelivered hints", node, n)
		}
	}
	if c.run.HandoffDuration > MaxHandoffTime {
		c.report(history.Key{}, "hint delivery took %v after all nodes recovered, limit %v",
			c.run.HandoffDuration, MaxHandoffTime)
	}
}

// afterGC returns the encoded state b after tombstone GC up to before. Owners run GC independently,
// so their states are comparable only in this form.
func afterGC(b []byte, before causal.HLC) []byte {
	state, err := causal.DecodeState(b)
	if err != nil {
		return b // another checker reports undecodable states
	}
	state, purged := causal.Purge(state, before, before)
	switch {
	case !purged:
		return b
	case state.IsEmpty():
		return nil
	default:
		return causal.AppendState(nil, state)
	}
}

// DifferOnlyInMarks reports whether two encoded states are equal but for their marks, and the marked request IDs
// that their versions have inherited.
func DifferOnlyInMarks(a, b []byte) bool {
	x, _ := causal.DecodeState(a) // another checker reports undecodable states
	y, _ := causal.DecodeState(b)
	marked := x.WithMarks(y.Marks...)
	withoutMarks := func(s causal.State) []byte {
		for i, v := range s.Versions {
			s.Versions[i].Past = causal.NewPast(v.Past.Vector(), slices.DeleteFunc(slices.Clone(v.Past.Replaced()), marked.IsMarked))
		}
		s.Marks = nil
		return causal.AppendState(nil, s)
	}
	return len(marked.Marks) > 0 && bytes.Equal(withoutMarks(x), withoutMarks(y))
}

// withoutReplacedIDs removes the request IDs from the history of an encoded state that has one version.
func withoutReplacedIDs(b []byte) []byte {
	s, err := causal.DecodeState(b)
	if err != nil || len(s.Versions) != 1 {
		return b
	}
	s.Versions[0].Past = causal.NewPast(s.Versions[0].Past.Vector(), nil)
	return causal.AppendState(nil, s)
}

func formatVersions(versions []history.Version) string {
	out := "nothing"
	for i, v := range versions {
		if i == 0 {
			out = ""
		} else {
			out += ", "
		}
		out += fmt.Sprintf("%s %q %v", v.Write, v.Value, v.Dot)
	}
	return out
}

// formatExtras lists the marks and the history entries that only replica a has.
func formatExtras(a, b *history.ReplicaState) (out string) {
	ours, _ := causal.DecodeState(a.State) // another checker reports undecodable states
	theirs, _ := causal.DecodeState(b.State)
	if marks := slices.DeleteFunc(ours.Marks, theirs.IsMarked); len(marks) > 0 {
		out += fmt.Sprintf("; only %s has the marks %v", a.Node, marks)
	}
	for _, v := range ours.Versions {
		for _, other := range theirs.Versions {
			dots := slices.DeleteFunc(slices.Clone(v.Past.Vector()), other.Past.Covers)
			ids := slices.DeleteFunc(slices.Clone(v.Past.Replaced()), other.Past.HasRequestID)
			if v.Dot == other.Dot && len(dots)+len(ids) > 0 {
				out += fmt.Sprintf("; only on %s, %v covers %v and %v", a.Node, v.Dot, dots, ids)
			}
		}
	}
	return out
}
