// Package deleted checks that deleted data is not resurrected. After a delete is acknowledged, no
// version that it certainly superseded may appear in the final state or, if R+W>N, in a later
// read that is strict or not marked as stale.
//
// A delete supersedes (covers) the writes in its causal context, transitively. If it has no
// context, the server reads the item first, so the delete covers every write that a strict quorum
// read had to return when the delete started, even if the delete is sloppy.
// In single-version buckets, a delete supersedes every value with a lower dot.
package deleted

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/check/item"
	"github.com/starling-db/starling/test/history"
)

// Name identifies the checker in violations and in history.Coverage.
const Name = "deleted"

// Check reports deleted versions that appear in a later read or in the final state. Each
// acknowledged delete that must supersede a write is one case, and so is each read after it.
func Check(run *history.Run) (out []history.Violation) {
	tally := run.Coverage.Tally(Name)
	for _, it := range item.SplitByKey(run) {
		countCases(it, tally)
		deletes := durableDeletes(it)
		if len(deletes) == 0 {
			continue
		}
		c := &checker{it: it}
		newSet := c.newCausalDeletes
		if it.Bucket.Policy.SingleVersion() {
			newSet = c.newLWWDeletes
		}
		c.checkFinalState(deletes, newSet)
		c.checkReads(deletes, newSet)
		out = append(out, c.violations...)
	}
	return out
}

func countCases(it *item.Item, tally history.Tally) {
	deletes := map[int]history.Excuse{}
	overwrites := it.Overwrites()
	for p, w := range it.Writes {
		excuse, applies := overwrites[p]
		if it.Bucket.Policy.SingleVersion() {
			if excuse, applies = history.NoExcuse, true; w.Op.Dot == (causal.Dot{}) {
				excuse = history.UnknownDot
			}
		}
		if applies && w.Op.Kind == history.Delete && w.Op.Outcome == history.Done {
			deletes[p] = excuse
			tally.Count(cmp.Or(it.FinalStateExcuse(), it.DurabilityExcuse(p), excuse), 1)
		}
	}
	it.CountReadsAfterOverwrites(tally, deletes)
	it.CountDuplicates(tally, item.DeletedDuplicate)
}

// durableDeletes returns the indexes of the acknowledged deletes that no fault may have undone,
// ordered by end time.
func durableDeletes(it *item.Item) (out []int) {
	for p := range it.Writes {
		if op := it.Writes[p].Op; op.Kind == history.Delete && op.Outcome == history.Done && it.IsDurable(p) {
			out = append(out, p)
		}
	}
	slices.SortStableFunc(out, func(a, b int) int { return cmp.Compare(it.Writes[a].Op.End, it.Writes[b].Op.End) })
	return out
}

// deleteSet is a growing set of deletes. deletedBy returns a delete in the set that supersedes v.
type deleteSet interface {
	add(p int)
	deletedBy(v history.Version) (p int, back bool)
}

type checker struct {
	it         *item.Item
	violations []history.Violation
}

func (c *checker) checkVersions(d deleteSet, versions []history.Version, op int, where string) {
	for _, v := range versions {
		if v.Tombstone {
			continue
		}
		if p, deleted := d.deletedBy(v); deleted {
			del := c.it.Writes[p].Op
			c.violations = append(c.violations, history.Violation{
				Checker: Name, Key: c.it.Key, Op: op,
				Message: fmt.Sprintf("%s contains %s (%q), which was deleted by %s (operation %d) no later than %v",
					where, v.Write, v.Value, del.Write, del.Index, del.End),
			})
		}
	}
}

func (c *checker) checkFinalState(deletes []int, newSet func() deleteSet) {
	if c.it.Final == nil {
		return
	}
	d := newSet()
	for _, p := range deletes {
		d.add(p)
	}
	c.checkVersions(d, c.it.Final.Read, -1, "the final read")
	for _, replica := range c.it.Final.Copies {
		if replica.Owner {
			c.checkVersions(d, replica.Versions, -1, "owner "+replica.Node)
		}
	}
}

func (c *checker) checkReads(deletes []int, newSet func() deleteSet) {
	for _, g := range c.it.ReadGroups() {
		d, next := newSet(), 0
		for _, read := range g.Reads {
			for ; next < len(deletes) && c.it.Writes[deletes[next]].Op.End < read.Start; next++ {
				if g.MustSeeWrite(deletes[next]) {
					d.add(deletes[next])
				}
			}
			c.checkVersions(d, read.Versions, read.Index, "a read")
		}
	}
}

// newCausalDeletes returns a deleteSet in which a delete supersedes the writes that it covers.
func (c *checker) newCausalDeletes() deleteSet {
	return &causalDeletes{c.it, c.it.NewCertainCoverage()}
}

type causalDeletes struct {
	it *item.Item
	*item.CertainCoverage
}

func (d *causalDeletes) add(p int) { d.Add(p) }

func (d *causalDeletes) deletedBy(v history.Version) (int, bool) {
	p, ok := d.it.WriteIndex(v.Write)
	if !ok {
		return 0, false
	}
	return d.CoveredBy(p)
}

// newLWWDeletes returns a deleteSet in which a delete supersedes all lower dots.
func (c *checker) newLWWDeletes() deleteSet { return &lwwDeletes{it: c.it, writeIndex: -1} }

type lwwDeletes struct {
	it         *item.Item
	writeIndex int
	dot        causal.Dot
}

func (d *lwwDeletes) add(p int) {
	if dot := d.it.Writes[p].Op.Dot; dot.Compare(d.dot) > 0 {
		d.writeIndex, d.dot = p, dot
	}
}

func (d *lwwDeletes) deletedBy(v history.Version) (int, bool) {
	return d.writeIndex, v.Dot.Compare(d.dot) < 0
}
