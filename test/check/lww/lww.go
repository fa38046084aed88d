// Package lww checks last-write-wins buckets. At the end, all owners must hold the same single
// version, with a dot no lower than that of any acknowledged or observed write. Package phantom
// checks that this version was actually written. A write that is acknowledged after it was
// superseded has no dot, and so imposes no lower bound.
//
// In every bucket, the dot of a write must exceed the dots that its causal context was issued for.
//
// No attempt of an acknowledged write gets a dot above that of a write that began after its call had returned, beyond
// the skew of the clocks. item.Item.LateExcuse lists the exceptions.
package lww

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/check/item"
	"github.com/starling-db/starling/test/history"
)

// Name identifies the checker in violations and in history.Coverage.
const Name = "lww"

const readsOmitted history.Excuse = "reads not recorded"

// Check validates the final state of each item and the dot order of all writes. Each write that took
// effect is one case for the final state, and one for each write in its causal context. So is each
// acknowledged write under last-write-wins, for its order in real time.
func Check(run *history.Run) []history.Violation { return check(run, true) }

// CheckFinalStates validates only the final state of each item. Use it for a history that omits its
// reads. The dot order cannot be checked in such a history: if two coordinators created versions
// for one write, the lower dot may be known only from a read.
func CheckFinalStates(run *history.Run) []history.Violation { return check(run, false) }

func check(run *history.Run, withDotOrder bool) (out []history.Violation) {
	tally := run.Coverage.Tally(Name)
	for _, it := range item.SplitByKey(run) {
		c := &checker{it: it, tally: tally}
		c.checkDotOrder(withDotOrder)
		if it.Bucket.Policy.SingleVersion() {
			c.checkFinalState()
		}
		if withDotOrder && it.Bucket.Policy == history.LWW {
			c.checkRealTimeOrder()
		}
		out = append(out, c.violations...)
	}
	return out
}

type checker struct {
	it         *item.Item
	tally      history.Tally
	violations []history.Violation
}

func (c *checker) report(op int, format string, args ...any) {
	c.violations = append(c.violations, history.Violation{
		Checker: Name, Key: c.it.Key, Op: op, Message: fmt.Sprintf(format, args...),
	})
}

// checkDotOrder checks that each write's dot exceeds the dots of the writes that it had seen.
func (c *checker) checkDotOrder(hasReads bool) {
	for p := range c.it.Writes {
		w := &c.it.Writes[p]
		if !w.TookEffect() {
			continue
		}
		if !hasReads {
			c.tally.Count(readsOmitted, len(w.Saw))
			continue
		}
		for _, q := range w.Saw {
			seen := &c.it.Writes[q]
			// If the only write that w saw was retried, w's context may come from an attempt whose
			// dot was not recorded, so the dots cannot be compared.
			if len(w.Dots) == 0 || len(seen.Dots) == 0 || seen.Op.Attempts != 1 && len(w.Saw) == 1 {
				c.tally.Count(history.UnknownDot, 1)
				continue
			}
			c.tally.Judge(1)
			if w.Dots[0].Compare(seen.Dots[0]) > 0 {
				continue
			}
			c.report(w.Op.Index, "%s %s has dot %v but had seen %s, whose dot %v is not lower",
				w.Op.Kind, w.Op.Write, w.Dots[0], seen.Op.Write, seen.Dots[0])
		}
	}
}

// newestDurableWrite returns the index and dot of the highest write that must survive, or -1 if
// there is none. It counts the writes, none of which must survive without a final state.
func (c *checker) newestDurableWrite() (writeIndex int, dot causal.Dot) {
	writeIndex = -1
	for p := range c.it.Writes {
		w := &c.it.Writes[p]
		if !w.TookEffect() {
			continue
		}
		d := w.Op.Dot
		if c.it.ObservedIsDurable(p) && len(w.Dots) > 0 {
			d = w.Dots[len(w.Dots)-1]
		}
		excuse := cmp.Or(c.it.FinalStateExcuse(), c.it.SurvivalExcuse(p))
		if excuse == history.NoExcuse && d == (causal.Dot{}) {
			excuse = history.UnknownDot
		}
		c.tally.Count(excuse, 1)
		if excuse == history.NoExcuse && d.Compare(dot) > 0 {
			writeIndex, dot = p, d
		}
	}
	return writeIndex, dot
}

func (c *checker) checkFinalState() {
	f := c.it.Final
	writeIndex, dot := c.newestDurableWrite()
	if f == nil {
		return
	}
	mayBeEmpty := len(f.Read) == 0 && (writeIndex < 0 || c.mayBeDeleted(writeIndex, dot))
	if mayBeEmpty && writeIndex >= 0 && c.it.Writes[writeIndex].Op.Kind != history.Delete {
		c.tally.Count(history.PossiblyDeleted, 1)
	}
	c.checkFinalVersions("the final read", f.Read, writeIndex, dot, mayBeEmpty)
	var first *history.ReplicaState
	for i := range f.Copies {
		replica := &f.Copies[i]
		if !replica.Owner {
			continue
		}
		c.checkFinalVersions("owner "+replica.Node, replica.Versions, writeIndex, dot, writeIndex < 0 &&
			len(replica.Versions) == 0)
		if first == nil {
			first = replica
		}
		if a, b := highestDot(c.afterGC(first.Versions)), highestDot(c.afterGC(replica.Versions)); a != b {
			c.report(-1, "owner %s has %v, but owner %s has %v", first.Node, a, replica.Node, b)
		}
	}
}

// checkFinalVersions checks that the final read or one replica holds a single version whose dot is
// at least dot. mayBeEmpty allows it to hold no version.
func (c *checker) checkFinalVersions(
	where string, versions []history.Version, writeIndex int, dot causal.Dot, mayBeEmpty bool,
) {
	switch {
	case len(versions) > 1:
		c.report(-1, "%s has %d versions", where, len(versions))
	case mayBeEmpty || writeIndex < 0:
	case highestDot(versions).Compare(dot) < 0:
		op := c.it.Writes[writeIndex].Op
		c.report(op.Index, "%s has dot %v, lower than %v of %s %s (%q)",
			where, highestDot(versions), dot, op.Kind, op.Write, op.Value)
	}
}

// afterGC removes the tombstones that an owner may have collected. Owners run GC independently.
func (c *checker) afterGC(versions []history.Version) []history.Version {
	return slices.DeleteFunc(slices.Clone(versions), func(v history.Version) bool {
		return v.Tombstone && v.Dot.HLC <= c.it.Run.PurgedBefore
	})
}

func highestDot(versions []history.Version) (d causal.Dot) {
	for _, v := range versions {
		if v.Dot.Compare(d) > 0 {
			d = v.Dot
		}
	}
	return d
}

// mayBeDeleted reports whether an empty read may have found a tombstone at or above dot.
func (c *checker) mayBeDeleted(writeIndex int, dot causal.Dot) bool {
	if c.it.Writes[writeIndex].Op.Kind == history.Delete {
		return true
	}
	for p := range c.it.Writes {
		if c.it.Writes[p].Op.Kind == history.Delete && c.it.MayOutrank(p, writeIndex, dot) {
			return true
		}
	}
	return false
}
