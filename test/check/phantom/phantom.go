// Package phantom checks that every observed version was written with that key and value, by a
// write that had begun and was not refused. It also checks that a dot belongs to only one write and
// that no response contains a write twice.
//
// A write may have several dots: each coordinator that receives an attempt may create its own
// version, and the request ID identifies them as one write.
package phantom

import (
	"fmt"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/check/item"
	"github.com/starling-db/starling/test/history"
)

// Name identifies the checker in violations and in history.Coverage.
const Name = "phantom"

const (
	rejectionTombstone history.Excuse = "tombstone of a rejected write"
	unknownSum         history.Excuse = "unknown sum"
)

// Check validates every version in every read and final replica. Each such version is one case.
func Check(run *history.Run) (out []history.Violation) {
	tally := run.Coverage.Tally(Name)
	recorded := map[history.WriteID]*history.Op{}
	for i := range run.Ops {
		op := &run.Ops[i]
		if op.Kind == history.Read {
			continue
		}
		if previous := recorded[op.Write]; previous != nil {
			out = append(out, history.Violation{Checker: Name, Key: op.Key, Op: op.Index, Message: fmt.Sprintf(
				"write %s is recorded twice, first as operation %d; retries must be recorded as one operation",
				op.Write, previous.Index)})
		}
		recorded[op.Write] = op
	}
	for _, it := range item.SplitByKey(run) {
		c := &checker{it: it, tally: tally, writesByID: recorded, writeByDot: map[causal.Dot]history.WriteID{}}
		c.check()
		out = append(out, c.violations...)
	}
	return out
}

type checker struct {
	it         *item.Item
	tally      history.Tally
	writesByID map[history.WriteID]*history.Op
	writeByDot map[causal.Dot]history.WriteID
	violations []history.Violation
}

func (c *checker) report(op int, format string, args ...any) {
	c.violations = append(c.violations, history.Violation{
		Checker: Name, Key: c.it.Key, Op: op, Message: fmt.Sprintf(format, args...),
	})
}

func (c *checker) check() {
	for _, w := range c.it.Writes {
		if w.Op.Outcome == history.Done {
			c.checkDot(w.Op.Write, w.Op.Dot, w.Op.Index, "its response")
		}
		for _, id := range w.Op.ContextWrites {
			if seen := c.writesByID[id]; seen == nil || seen.Key != c.it.Key || seen.Start > w.Op.Start {
				c.report(w.Op.Index, "context includes write %s, which had not started on this item", id)
			}
		}
	}
	for _, r := range c.it.Reads {
		c.checkResponse(r.Versions, r, r.Index, "a read")
	}
	for _, d := range c.it.Duplicates {
		if d.Read != nil {
			c.checkVersion(d.Version, d.Read, d.Read.Index, "a read")
		} else {
			c.checkVersion(d.Version, nil, -1, "the final state")
		}
	}
	if f := c.it.Final; f != nil {
		c.checkResponse(f.Read, nil, -1, "the final read")
		for _, replica := range f.Copies {
			c.checkResponse(replica.Versions, nil, -1, "the copy of "+replica.Node)
		}
	}
}

// checkResponse checks the versions of one read or replica.
func (c *checker) checkResponse(versions []history.Version, read *history.Op, index int, where string) {
	for i, v := range versions {
		c.checkVersion(v, read, index, where)
		for _, o := range versions[:i] {
			if o.Write == v.Write {
				c.report(index, "%s contains write %s twice, as %v and %v", where, v.Write, o.Dot, v.Dot)
			}
		}
	}
}

func (c *checker) checkVersion(v history.Version, read *history.Op, index int, where string) {
	if v.Write == history.NoWrite && v.Tombstone && c.it.Bucket.Policy == history.Linear {
		c.tally.Count(rejectionTombstone, 1)
		return
	}
	op := c.writesByID[v.Write]
	sumUnknown := op != nil && op.Kind == history.Add && op.Value == "" // the client never learned the sum
	if sumUnknown {
		c.tally.Count(unknownSum, 1)
	} else {
		c.tally.Judge(1)
	}
	switch {
	case op == nil:
		c.report(index, "%s contains %s (%q), which was never written", where, v.Write, v.Value)
		return
	case op.Key != c.it.Key:
		c.report(index, "%s contains %s (%q), which was written to %v", where, v.Write, v.Value, op.Key)
		return
	case op.Outcome == history.Refused:
		c.report(index, "%s contains %s (%q), which was refused (operation %d): %s",
			where, v.Write, v.Value, op.Index, op.Error)
	case read != nil && read.End < op.Start:
		c.report(index, "%s contains %s (%q), whose write started later (operation %d)",
			where, v.Write, v.Value, op.Index)
	}
	if tombstone := op.Kind == history.Delete; v.Tombstone != tombstone || v.Value != op.Value && !sumUnknown {
		c.report(index, "%s contains %s as value %q, tombstone %t; the write had %q, tombstone %t (operation %d)",
			where, v.Write, v.Value, v.Tombstone, op.Value, tombstone, op.Index)
	}
	c.checkDot(v.Write, v.Dot, index, where)
}

func (c *checker) checkDot(id history.WriteID, d causal.Dot, index int, where string) {
	if d == (causal.Dot{}) {
		return
	}
	if other, known := c.writeByDot[d]; known && other != id {
		c.report(index, "%s gives write %s the dot %v, which belongs to write %s", where, id, d, other)
		return
	}
	c.writeByDot[d] = id
}
