// Package durable checks that no acknowledged or observed write is lost. At the end of the run,
// each must be present or transitively covered by a version that is present.
//
// Two kinds of writes are exempt: writes that were acknowledged before fsync, if a crash lost
// unsynced data, and writes whose number of acknowledgements does not exceed the number of disks
// lost since they began. Last-write-wins buckets drop acknowledged writes by design; package lww
// checks them.
package durable

import (
	"fmt"

	"github.com/starling-db/starling/test/check/item"
	"github.com/starling-db/starling/test/history"
)

const checkerName = "durable"

// Check reports writes that are missing from the final read or from an owner's replica.
func Check(run *history.Run) (out []history.Violation) {
	for _, it := range item.SplitByKey(run) {
		if it.Final != nil && it.Bucket.Policy == history.Siblings {
			out = append(out, checkItem(it)...)
		}
	}
	return out
}

func checkItem(it *item.Item) (out []history.Violation) {
	var wanted []int
	for p := range it.Writes {
		if it.MustSurvive(p) {
			wanted = append(wanted, p)
		}
	}
	report := func(where string, missing []int) {
		for _, p := range missing {
			op := it.Writes[p].Op
			evidence := "was acknowledged"
			if op.Outcome != history.Done {
				evidence = "was returned by a read"
			}
			out = append(out, history.Violation{Checker: checkerName, Key: it.Key, Op: op.Index, Message: fmt.Sprintf(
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
