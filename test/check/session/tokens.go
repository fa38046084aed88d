package session

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/check/item"
	"github.com/starling-db/starling/test/history"
)

// TokensName identifies CheckTokens in history.Coverage. Its violations carry Name.
const TokensName = "session tokens"

const retriedDelete history.Excuse = "delete with several attempts"

// The four session guarantees. Each message of CheckTokens begins with one of them.
const (
	readYourWrites    = "read-your-writes"
	monotonicReads    = "monotonic reads"
	monotonicWrites   = "monotonic writes"
	writesFollowReads = "writes-follow-reads"
)

// CheckTokens checks the operations that carried a session token, at any consistency level and
// during topology changes. The dependencies of an operation are the acknowledged writes of its
// session and the versions that the session has read.
//
//   - A read returns each dependency on its item, or a successor. It never returns a value that
//     an earlier read of the session showed to be deleted.
//   - A write has a later timestamp than its dependencies on all items.
//   - A read by any client that returns a write also returns that write's dependencies on the item,
//     or their successors.
//
// Only the order of timestamps is checked if a lost disk or a crash may have destroyed a dependency.
// Each comparison of a write or a read with its dependencies is one case.
func CheckTokens(run *history.Run) []history.Violation {
	c := tokenChecker{tally: run.Coverage.Tally(TokensName)}
	sessions := map[int][]*history.Op{}
	byItem := map[history.Key]map[int][]*history.Op{}
	for i := range run.Ops {
		op := &run.Ops[i]
		if !op.HasToken || op.Outcome == history.Refused || run.Buckets[op.Key.Bucket].Policy == history.Linear {
			continue
		}
		if byItem[op.Key] == nil {
			byItem[op.Key] = map[int][]*history.Op{}
		}
		sessions[op.Session] = append(sessions[op.Session], op)
		byItem[op.Key][op.Session] = append(byItem[op.Key][op.Session], op)
	}
	if len(sessions) == 0 {
		return nil
	}
	for _, ops := range sessions {
		c.checkTimestamps(ops)
	}
	for _, it := range item.SplitByKey(run) {
		for _, ops := range byItem[it.Key] {
			c.checkDependencies(it, ops)
			c.checkDeletedValues(it, ops)
		}
	}
	slices.SortStableFunc(c.violations, func(a, b history.Violation) int { return a.Op - b.Op })
	return c.violations
}

type tokenChecker struct {
	tally      history.Tally
	violations []history.Violation
}

// report records that op ignored the result of an earlier operation of its session.
func (c *tokenChecker) report(earlier, op *history.Op, format string, args ...any) {
	guarantee := monotonicWrites
	switch {
	case earlier.Kind == history.Read && op.Kind == history.Read:
		guarantee = monotonicReads
	case earlier.Kind == history.Read:
		guarantee = writesFollowReads
	case op.Kind == history.Read:
		guarantee = readYourWrites
	}
	c.violations = append(c.violations, history.Violation{
		Checker: Name, Key: op.Key, Op: op.Index,
		Message: fmt.Sprintf("%s violated in session %d after operation %d: %s",
			guarantee, op.Session, earlier.Index, fmt.Sprintf(format, args...)),
	})
}

// observedVersions returns the versions that op adds to its session's dependencies.
func observedVersions(op *history.Op) []history.Version {
	switch {
	case op.Outcome != history.Done:
		return nil
	case op.Kind == history.Read:
		return op.Versions
	}
	return []history.Version{{Write: op.Write, Dot: op.Dot, Value: op.Value, Tombstone: op.Kind == history.Delete}}
}

// checkTimestamps checks the timestamps of one session's writes.
func (c *tokenChecker) checkTimestamps(ops []*history.Op) {
	var latest causal.HLC
	var source *history.Op
	for _, op := range ops {
		switch {
		case source == nil || op.Kind == history.Read || op.Outcome != history.Done:
		case op.Dot.HLC == 0:
			c.tally.Count(history.UnknownDot, 1)
		default:
			c.tally.Judge(1)
		}
		if op.Dot.HLC != 0 && op.Dot.HLC <= latest {
			c.report(source, op, "the write has timestamp %v, which is not after %v", op.Dot.HLC, latest)
		}
		for _, v := range observedVersions(op) {
			if v.Dot.HLC > latest {
				latest, source = v.Dot.HLC, op
			}
		}
	}
}

// checkDependencies checks one session's reads of an item, and all reads that return its writes.
func (c *tokenChecker) checkDependencies(it *item.Item, ops []*history.Op) {
	required, hasDependencies := newRequirements(it), false
	for _, op := range ops {
		for _, read := range it.Reads {
			if !hasDependencies || read.Index != op.Index && (op.Kind == history.Read || !returnsWrite(read, op.Write)) {
				continue
			}
			v := checkTokenRead(it, required, read)
			c.tally.Count(v.excuse, 1)
			if e := v.unmet; e != nil {
				c.report(e.op, op, "operation %d returns neither write %s (%q) nor a successor",
					read.Index, e.version.Write, e.version.Value)
				return
			}
		}
		for _, v := range observedVersions(op) {
			if p, ok := it.WriteIndex(v.Write); ok {
				required.add(observation{p, op, v})
				hasDependencies = true
			}
		}
	}
}

func checkTokenRead(it *item.Item, required requirements, read *history.Op) verdict {
	if excuse := it.DataLossExcuse(); excuse != history.NoExcuse {
		return verdict{excuse: excuse}
	}
	v := required.firstUnmet(read, nil)
	// With siblings, a dependency may be missing because tombstone GC has purged it.
	if v.unmet != nil && !it.Bucket.Policy.SingleVersion() && it.MayBePurged(v.unmet.writeIndex) {
		return verdict{excuse: history.Purged}
	}
	return v
}

func returnsWrite(read *history.Op, id history.WriteID) bool {
	return slices.ContainsFunc(read.Versions, func(v history.Version) bool { return v.Write == id })
}

// checkDeletedValues checks that a value does not reappear in a session after the session has found
// the item deleted. checkDependencies cannot detect this, because an empty read returns no
// tombstone.
func (c *tokenChecker) checkDeletedValues(it *item.Item, ops []*history.Op) {
	var values []history.Version
	excuses := map[causal.Dot]history.Excuse{}
	excuse := it.DataLossExcuse() // of any value so far
	foundDeletedBy := map[causal.Dot]*history.Op{}
	for _, op := range ops {
		if op.Kind == history.Read && op.Outcome == history.Done && len(foundDeletedBy) > 0 {
			c.tally.Count(excuse, 1)
		}
		if op.Kind == history.Read && op.Outcome == history.Done && len(op.Versions) == 0 {
			for _, v := range values {
				foundDeletedBy[v.Dot], excuses[v.Dot] = op, cmp.Or(it.DataLossExcuse(), retriedDeleteExcuse(it, v, op))
				excuse = cmp.Or(excuse, excuses[v.Dot])
			}
			values = nil
		}
		for _, v := range observedVersions(op) {
			if earlier := foundDeletedBy[v.Dot]; earlier != nil && excuses[v.Dot] == history.NoExcuse {
				c.report(earlier, op, "the deleted write %s (%q) has returned", v.Write, v.Value)
				return
			}
			if !v.Tombstone && v.Dot.HLC != 0 {
				values = append(values, v)
			}
		}
	}
}

// retriedDeleteExcuse returns retriedDelete if a write with several attempts may have removed v before a read ended.
// Each of its attempts reads the item again, and the one with the highest dot replaces the others, even if it has
// read less. That can revive only a value that began before the call returned.
func retriedDeleteExcuse(it *item.Item, v history.Version, read *history.Op) history.Excuse {
	q, known := it.WriteIndex(v.Write)
	for p, w := range it.Writes {
		if known && p != q && w.Op.ReplacesAll && w.Op.Start <= read.End && it.MayHaveUnknownDot(p) &&
			!it.Bucket.Policy.SingleVersion() && len(it.Missing([]int{p}, []int{q})) == 0 {
			return retriedDelete
		}
	}
	return history.NoExcuse
}
