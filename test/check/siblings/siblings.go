// Package siblings checks that buckets with siblings keep exactly the versions that causality
// requires. A write is effective if it was acknowledged or observed. For effective writes:
//
//   - The final state holds each write that no other covers exactly once, including tombstones.
//   - No read returns two versions of which one covers the other, unless that is an optimistic set's completion.
//   - If R+W>N, a read that is strict or not marked as stale does not return a version that was covered
//     by a write that the owners acknowledged before the read began.
package siblings

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/starling-db/starling/test/check/item"
	"github.com/starling-db/starling/test/history"
)

// Name identifies the checker in violations and in history.Coverage.
const Name = "siblings"

// Check validates all reads and final replicas in buckets with siblings. A read that follows an
// overwrite is one case for each rule that applies to it. The final read and each owner are one case.
func Check(run *history.Run) (out []history.Violation) {
	tally := run.Coverage.Tally(Name)
	for _, it := range item.SplitByKey(run) {
		if it.Bucket.Policy != history.Siblings {
			continue
		}
		c := &checker{it: it, tally: tally, overwrites: it.Overwrites()}
		it.CountDuplicates(tally, item.OverwrittenDuplicate)
		c.checkReads()
		c.checkStaleReads()
		c.checkFinalState()
		out = append(out, c.violations...)
	}
	return out
}

type checker struct {
	it          *item.Item
	tally       history.Tally
	overwrites  map[int]history.Excuse
	finalExcuse history.Excuse
	violations  []history.Violation
}

func (c *checker) report(op int, format string, args ...any) {
	c.violations = append(c.violations, history.Violation{
		Checker: Name, Key: c.it.Key, Op: op, Message: fmt.Sprintf(format, args...),
	})
}

// describe formats write p for a violation message.
func (c *checker) describe(p int) string {
	op := c.it.Writes[p].Op
	return fmt.Sprintf("%s %s (%q, operation %d)", op.Kind, op.Write, op.Value, op.Index)
}

// checkReads checks that no version returned by a read covers another version of the same read.
func (c *checker) checkReads() {
	firstStart := map[history.Excuse]time.Duration{} // of the overwrites with each excuse
	for p, excuse := range c.overwrites {
		if start, ok := firstStart[excuse]; !ok || c.it.Writes[p].Op.Start < start {
			firstStart[excuse] = c.it.Writes[p].Op.Start
		}
	}
	excuses := slices.Sorted(maps.Keys(firstStart)) // NoExcuse is first
	for n, r := range c.it.Reads {
		if i := slices.IndexFunc(excuses, func(e history.Excuse) bool { return firstStart[e] <= r.End }); i >= 0 {
			c.tally.Count(excuses[i], 1)
		}
		if p, found := c.it.FindCoveredAtOnce(c.it.WriteIndexes(r.Versions)); found {
			c.report(r.Index, "a read returns %s together with a version that covers it", c.describe(p))
		}
		if len(c.violations) == item.MaxViolations {
			c.tally.Count(history.ViolationLimit, len(c.it.Reads)-n-1)
			return
		}
	}
}

// checkStaleReads checks that reads of the owners return no version that was superseded before they began.
// Each read group is guaranteed to see a different set of writes.
func (c *checker) checkStaleReads() {
	c.it.CountReadsAfterOverwrites(c.tally, c.overwrites)
	for _, g := range c.it.ReadGroups() {
		var writes []int
		for p := range c.it.Writes {
			if g.MustSeeWrite(p) {
				writes = append(writes, p)
			}
		}
		slices.SortFunc(writes, func(a, b int) int { return cmp.Compare(c.it.Writes[a].Op.End, c.it.Writes[b].Op.End) })
		m := c.it.NewCertainCoverage()
		for _, w := range writes {
			m.Add(w)
		}
		for _, read := range g.Reads {
			for _, p := range c.it.WriteIndexes(read.Versions) {
				if by, covered := m.CoveredBy(p); covered && item.HappensBefore(c.it.Writes[by].Op, read) {
					c.report(read.Index, "a read of %d owners returns %s, already covered at its start by %s",
						g.R, c.describe(p), c.describe(by))
				}
			}
		}
	}
}

// checkFinalState checks the final read and the owners' replicas.
func (c *checker) checkFinalState() {
	f := c.it.Final
	if f == nil {
		c.tally.Count(history.NoFinalState, 1)
		return
	}
	m := c.it.NewCertainCoverage()
	var wanted []int
	for p := range c.it.Writes {
		if !c.it.Writes[p].TookEffect() {
			continue
		}
		// The last write decides whether the final state counts as judged.
		if c.finalExcuse = c.it.SurvivalExcuse(p); c.finalExcuse == history.NoExcuse {
			m.Add(p)
			wanted = append(wanted, p)
		}
	}
	// Keep only the maximal writes. A covered write is checked through the write that covers it.
	wanted = slices.DeleteFunc(wanted, func(p int) bool { _, covered := m.CoveredBy(p); return covered })
	c.checkNoStaleOrLostVersions("the final read", f.Read, m, wanted)
	for _, replica := range f.Copies {
		if replica.Owner {
			c.checkNoStaleOrLostVersions("owner "+replica.Node, replica.Versions, m, wanted)
		}
	}
}

func (c *checker) checkNoStaleOrLostVersions(sourceName string, versions []history.Version, superseded *item.CertainCoverage, requiredWrites []int) {
	present := c.it.WriteIndexes(versions)
	for i, p := range present {
		if by, covered := superseded.CoveredBy(p); covered {
			c.report(-1, "%s still has %s, which was covered by %s", sourceName, c.describe(p), c.describe(by))
		}
		if slices.Contains(present[:i], p) {
			c.report(-1, "%s has %s twice", sourceName, c.describe(p))
		}
	}
	if p, found := c.it.FindCovered(present); found {
		c.report(-1, "%s has %s together with a version that covers it", sourceName, c.describe(p))
	}
	if len(versions) == 0 { // a read omits lone tombstones; package durable checks that case
		c.tally.Count(c.finalExcuse, 1)
		return
	}
	c.tally.Count(cmp.Or(c.finalExcuse, c.it.MissingExcuse(present, requiredWrites)), 1)
	for _, p := range c.it.Missing(present, requiredWrites) {
		c.report(-1, "%s lacks %s, which no write covers", sourceName, c.describe(p))
	}
}
