// Package causality checks the causal histories of items in buckets with siblings. A version must
// supersede (cover) only the writes that its writer had seen. If its causal history covers any
// other write, a later merge drops that write. This checker detects the error before data is lost.
//
// A version vector entry covers one dot and all earlier dots of the same actor (Parker et al. 1983;
// see Preguiça et al. 2010 on the effect of gaps). This yields two invariants. First, the causal
// history of a final version covers only writes that its writer had seen. Second, every observed
// state is causally closed: if it contains a dot, all earlier dots of that actor are present or
// superseded. The second invariant breaks if an actor creates a version after losing its earlier
// writes, or if a version is replicated without its siblings.
package causality

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/check/item"
	"github.com/starling-db/starling/test/history"
)

// Name identifies the checker in violations and in history.Coverage.
const Name = "causality"

// Check reports writes that a version's causal history covers although its writer cannot have seen
// them, states that are not causally closed, and replicas that cannot be decoded. Each nonempty read
// or replica is one case, and so is the causal history of each distinct final version.
func Check(run *history.Run) (out []history.Violation) {
	tally := run.Coverage.Tally(Name)
	for _, it := range item.SplitByKey(run) {
		if it.Bucket.Policy != history.Siblings {
			continue
		}
		out = append(out, checkCausalClosure(it, tally)...)
		if it.Final == nil || len(it.Final.Copies) == 0 {
			tally.Count(cmp.Or(it.FinalStateExcuse(), history.NoReplicas), 1)
			continue
		}
		seen := map[causal.Digest]bool{} // most replicas are identical
		for _, c := range it.Final.Copies {
			state, err := causal.DecodeState(c.State)
			if err != nil && len(c.State) > 0 {
				out = append(out, history.Violation{
					Checker: Name, Key: it.Key, Op: -1,
					Message: fmt.Sprintf("%s stores a state that cannot be decoded: %v", c.Node, err),
				})
				continue
			}
			if d := state.Digest(); !seen[d] {
				seen[d] = true
				out = append(out, checkState(it, tally, c.Node, state)...)
			}
		}
	}
	return out
}

func checkState(it *item.Item, tally history.Tally, node string, state causal.State) (out []history.Violation) {
	for i := range state.Versions {
		v := &state.Versions[i]
		p, known := it.WriteIndex(history.IDOf(v.RequestID))
		if !known {
			continue // package phantom reports unrecorded writes
		}
		covered := coveredWrites(it, v.Past)
		unseen, excuse := it.Missing([]int{p}, covered), it.MissingExcuse([]int{p}, covered)
		if len(unseen) > 0 {
			// A later dot of the same actor also covers writes that were purged before the writer read.
			unseen = slices.DeleteFunc(unseen, func(x int) bool { return it.MayBePurgedBy(x, it.Writes[p].Op) })
			if len(unseen) == 0 {
				excuse = history.Purged
			}
		}
		tally.Count(excuse, 1)
		for _, x := range unseen {
			if x == p {
				continue
			}
			op := it.Writes[x].Op
			out = append(out, history.Violation{Checker: Name, Key: it.Key, Op: op.Index, Message: fmt.Sprintf(
				"%s stores %v of write %s (%q), which covers %s %s (%q), a write that its writer had not seen",
				node, v.Dot, it.Writes[p].Op.Write, v.Value, op.Kind, op.Write, op.Value)})
		}
	}
	return out
}

// coveredWrites returns the indexes of the writes that past covers, by dot or by request ID.
func coveredWrites(it *item.Item, past causal.Past) (out []int) {
	named := map[history.WriteID]bool{}
	for _, id := range past.Replaced() {
		named[history.IDOf(id)] = true
	}
	for x := range it.Writes {
		w := &it.Writes[x]
		covered := named[w.Op.Write]
		for _, d := range w.Dots {
			covered = covered || past.Covers(d)
		}
		if covered {
			out = append(out, x)
		}
	}
	return out
}

// checkCausalClosure reports reads and final replicas that are not causally closed. Such a result contains
// a dot, but an earlier write of the same actor is neither in the result nor possibly superseded by
// one of its versions.
func checkCausalClosure(it *item.Item, tally history.Tally) (out []history.Violation) {
	dots := map[causal.Actor]*actorHistory{}
	for x := range it.Writes {
		for _, d := range it.Writes[x].Dots {
			if dots[d.Actor] == nil {
				dots[d.Actor] = &actorHistory{it: it}
			}
			dots[d.Actor].writes = append(dots[d.Actor].writes, actorWrite{timestamp: d.HLC, index: x})
		}
	}
	for _, a := range dots {
		slices.SortFunc(a.writes, func(x, y actorWrite) int { return cmp.Compare(x.timestamp, y.timestamp) })
	}
	check := func(versions []history.Version, op int) {
		if len(versions) == 0 {
			return
		}
		var wanted []int
		for _, v := range versions {
			if a := dots[v.Dot.Actor]; a != nil {
				wanted = append(wanted, a.requiredEarlierWrites(v.Dot.HLC)...)
			}
		}
		missing, excuse := missingUnlessPurged(it, it.WriteIndexes(versions), wanted)
		tally.Count(excuse, 1)
		for _, x := range missing {
			w := it.Writes[x].Op
			out = append(out, history.Violation{Checker: Name, Key: it.Key, Op: op, Message: fmt.Sprintf(
				"versions %v are not causally closed: they omit %s %s (%q), an earlier write by one of their actors",
				versions, w.Kind, w.Write, w.Value)})
			return
		}
	}
	for _, r := range it.Reads {
		check(r.Versions, r.Index)
	}
	if it.Final == nil {
		return out
	}
	check(it.Final.Read, -1)
	for _, c := range it.Final.Copies {
		check(c.Versions, -1)
	}
	return out
}

// missingUnlessPurged returns the wanted writes that neither the present ones nor tombstone GC account
// for. If there are none, it returns the excuse that was needed.
func missingUnlessPurged(it *item.Item, present, wanted []int) ([]int, history.Excuse) {
	missing := it.Missing(present, wanted)
	if len(missing) == 0 {
		return nil, it.MissingExcuse(present, wanted)
	}
	if missing = slices.DeleteFunc(missing, it.MayBePurged); len(missing) == 0 {
		return nil, history.Purged
	}
	return missing, history.NoExcuse
}

// actorHistory holds the writes whose dots one actor (a version vector ID) created, oldest first.
type actorHistory struct {
	it     *item.Item
	writes []actorWrite
}

// actorWrite pairs the timestamp of a dot with the index of its write.
type actorWrite struct {
	timestamp causal.HLC
	index     int
	// uncovered caches the indexes of the actor's earlier writes that this write does not
	// supersede. It is valid if uncoveredValid is set.
	uncoveredValid bool
	uncovered      []int
}

// requiredEarlierWrites returns the indexes of the earlier writes that a result must account for if it
// contains the actor's dot with timestamp at. It leaves out the writes that this dot's own write
// supersedes, which avoids repeating the search for them in every read.
func (a *actorHistory) requiredEarlierWrites(at causal.HLC) []int {
	i, found := slices.BinarySearchFunc(a.writes, at, func(m actorWrite, at causal.HLC) int {
		return cmp.Compare(m.timestamp, at)
	})
	if found {
		return a.uncoveredBy(i)
	}
	return a.firstWrites(i)
}

// firstWrites returns the indexes of the actor's first n writes.
func (a *actorHistory) firstWrites(n int) []int {
	out := make([]int, n)
	for k := range out {
		out[k] = a.writes[k].index
	}
	return out
}

// uncoveredBy returns the earlier writes that the actor's i-th write does not cover. A write that
// certainly covers its predecessor also covers everything that the predecessor covers, so each
// write in a chain is examined once.
func (a *actorHistory) uncoveredBy(i int) []int {
	first := i
	for first > 0 && !a.writes[first].uncoveredValid && a.covers(first, first-1) {
		first--
	}
	for k := first; k <= i; k++ {
		m := &a.writes[k]
		if m.uncoveredValid {
			continue
		}
		var wanted []int
		if k > first {
			wanted = a.writes[k-1].uncovered
		} else {
			wanted = a.firstWrites(k)
		}
		m.uncoveredValid, m.uncovered = true, a.it.Missing([]int{m.index}, wanted)
	}
	return a.writes[i].uncovered
}

func (a *actorHistory) covers(i, earlier int) bool {
	p, found := a.it.FindCovered([]int{a.writes[i].index, a.writes[earlier].index})
	return found && p == a.writes[earlier].index
}
