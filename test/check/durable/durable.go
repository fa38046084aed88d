// Package durable checks that no acknowledged or observed write is lost. At the end of the run,
// each must be present or transitively covered by a version that is present.
//
// Two kinds of writes are exempt: writes that were acknowledged before fsync, if a crash lost
// unsynced data, and writes whose number of acknowledgements does not exceed the number of disks
// lost since they began. Last-write-wins buckets drop acknowledged writes by design; package lww
// checks them.
package durable

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/starling-db/starling/test/check/item"
	"github.com/starling-db/starling/test/history"
)

// Name identifies the checker in violations and in history.Coverage.
const Name = "durable"

// Check reports writes that are missing from the final read or from an owner's replica. Each write
// that took effect is one case.
func Check(run *history.Run) (out []history.Violation) {
	tally := run.Coverage.Tally(Name)
	for _, it := range item.SplitByKey(run) {
		if it.Bucket.Policy != history.Siblings {
			continue
		}
		if wanted := requiredWrites(it, tally); len(wanted) > 0 {
			lost := findLost(it, wanted)
			countRequired(it, tally, wanted, lost)
			out = append(out, lost...)
		}
	}
	return out
}

// requiredWrites returns the writes that the final state must account for, and counts the others.
func requiredWrites(it *item.Item, tally history.Tally) (wanted []int) {
	for p := range it.Writes {
		if !it.Writes[p].TookEffect() {
			continue
		}
		if excuse := cmp.Or(it.FinalStateExcuse(), it.SurvivalExcuse(p)); excuse != history.NoExcuse {
			tally.Count(excuse, 1)
		} else {
			wanted = append(wanted, p)
		}
	}
	return wanted
}

// countRequired counts a write as judged if it is lost, present or certainly superseded. Otherwise the
// checker has assumed that a delete superseded it.
func countRequired(it *item.Item, tally history.Tally, wanted []int, lost []history.Violation) {
	present := it.WriteIndexes(it.Final.Read)
	for _, c := range it.Final.Copies {
		if c.Owner {
			present = append(present, it.WriteIndexes(c.Versions)...)
		}
	}
	if len(present) == 0 { // a read omits lone tombstones
		for p := range it.Writes {
			if w := &it.Writes[p]; w.Op.Kind == history.Delete && w.TookEffect() {
				present = append(present, p)
			}
		}
	}
	certain := it.NewCertainCoverage()
	for _, p := range present {
		certain.Add(p)
	}
	var lostButForRetries []history.Violation
	if view := it.WithoutRepeatedDeletes(); view != nil {
		lostButForRetries = findLost(view, wanted)
	}
	for _, p := range wanted {
		isAboutWrite := func(v history.Violation) bool { return v.Op == it.Writes[p].Op.Index }
		_, covered := certain.CoveredBy(p)
		switch {
		case covered || slices.Contains(present, p) || slices.ContainsFunc(lost, isAboutWrite):
			tally.Judge(1)
		case slices.ContainsFunc(lostButForRetries, isAboutWrite):
			tally.Count(history.RepeatedDelete, 1)
		default:
			tally.Count(history.PossiblyDeleted, 1)
		}
	}
}

func findLost(it *item.Item, wanted []int) (out []history.Violation) {
	report := func(where string, missing []int) {
		for _, p := range missing {
			op := it.Writes[p].Op
			evidence := "was acknowledged"
			if op.Outcome != history.Done {
				evidence = "was returned by a read"
			}
			out = append(out, history.Violation{Checker: Name, Key: it.Key, Op: op.Index, Message: fmt.Sprintf(
				"%s %s (%q) %s but is lost: %s has neither it nor a successor",
				op.Kind, op.Write, op.Value, evidence, where)})
		}
	}
	if read := it.WriteIndexes(it.Final.Read); len(it.Final.Read) > 0 {
		report("the final read", it.Missing(read, wanted))
	} else {
		report("the final read", unexplainedByDeletes(it, wanted))
	}
	missing := map[string][]int{} // caches results for replicas with the same versions
	for _, c := range it.Final.Copies {
		if !c.Owner {
			continue
		}
		id := versionsKey(c.Versions)
		m, known := missing[id]
		if !known {
			m = it.Missing(it.WriteIndexes(c.Versions), wanted)
			missing[id] = m
		}
		report("owner "+c.Node, m)
	}
	return out
}

func versionsKey(vs []history.Version) string {
	id := ""
	for _, v := range vs {
		id += string(v.Write) + " "
	}
	return id
}

// unexplainedByDeletes returns the wanted writes whose absence from an empty final read cannot be
// explained by a tombstone.
func unexplainedByDeletes(it *item.Item, wanted []int) (out []int) {
	deletes := it.NewEarliestDeleteByWrite()
	for _, p := range wanted {
		if !deletes.MayBeDeleted(p, nil) {
			out = append(out, p)
		}
	}
	return out
}
