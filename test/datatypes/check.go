package datatypes

import (
	"fmt"
	"slices"
	"time"

	"github.com/starling-db/starling/test/history"
)

// incrementsPerCounter is the number of increments after which the workload abandons a counter.
// Increment i adds 4^i, so digit i of the value in base 4 shows how often that increment counted.
const incrementsPerCounter = 31

// write is an increment, an add to a set, or a delete of either.
type write struct {
	start, end time.Time
	outcome    history.Outcome
	strict     bool // the write required a strict majority
	// For an add to a set, value identifies the add, and millis is the timestamp of its request ID.
	// For a remove, they are the value and the timestamp of the version that it read.
	value  string
	millis int64
}

// itemHistory is the history of a counter or of an element of a set.
type itemHistory struct {
	key           history.Key
	adds, deletes []*write
	// observedCounts lists the values that reads of a counter returned. The last is from the final read.
	observedCounts []int64
	// finalValue is the value of an element in the final read, or empty if it was absent.
	finalValue string
}

// checkCounter verifies that no increment counts twice or after a rejection. If intact is set, no disk
// lost synced data, and it also verifies the final value against all acknowledged writes.
func checkCounter(it *itemHistory, intact bool) (problems []string) {
	for _, count := range it.observedCounts {
		if count>>(2*len(it.adds)) != 0 {
			return []string{fmt.Sprintf("the value %d is not a sum of increments", count)}
		}
		for i, add := range it.adds {
			if times := count >> (2 * i) & 3; times > 1 || times == 1 && add.outcome == history.Refused {
				return []string{fmt.Sprintf("increment %d (%s) counts %d times", i, add.outcome, times)}
			}
		}
	}
	for i, add := range it.adds {
		if !intact || add.outcome != history.Done {
			continue
		}
		counted := it.observedCounts[len(it.observedCounts)-1]>>(2*i)&3 == 1
		if !counted && !slices.ContainsFunc(it.deletes, add.mayBeCanceledBy) {
			problems = append(problems, fmt.Sprintf("acknowledged increment %d is lost", i))
		}
		if counted && slices.ContainsFunc(it.deletes, add.mustBeCanceledBy) {
			problems = append(problems, fmt.Sprintf("increment %d survived a later delete", i))
		}
	}
	return problems
}

// mayBeCanceledBy reports whether a delete may have observed the increment w. An abandoned attempt
// of an acknowledged delete can keep running until its deadline.
func (w *write) mayBeCanceledBy(d *write) bool {
	return d.outcome == history.Unknown || d.outcome == history.Done && !w.start.After(d.end.Add(callTimeout))
}

func (w *write) mustBeCanceledBy(d *write) bool {
	return w.strict && d.strict && d.outcome == history.Done && w.end.Before(d.start)
}

// checkElement verifies that an element's final value was added. If intact is set, it also verifies
// that adds win over the removes that did not observe them, and that removed adds stay removed.
func checkElement(it *itemHistory, intact bool) (problems []string) {
	if it.finalValue != "" {
		if !slices.ContainsFunc(it.adds, func(a *write) bool {
			return a.value == it.finalValue && a.outcome != history.Refused
		}) {
			problems = append(problems, fmt.Sprintf("add %s was rejected or never sent", it.finalValue))
		}
		if intact && slices.ContainsFunc(it.deletes, func(d *write) bool {
			return d.value == it.finalValue && d.outcome == history.Done
		}) {
			problems = append(problems, fmt.Sprintf("add %s survived its remove", it.finalValue))
		}
		return problems
	}
	for _, add := range it.adds {
		// An absent element requires a remove that may have observed each acknowledged add. Reads
		// return the newest value, so a remove cannot have observed adds newer than the value it
		// read.
		if intact && add.outcome == history.Done && !slices.ContainsFunc(it.deletes, func(d *write) bool {
			return d.outcome != history.Refused && d.millis >= add.millis
		}) {
			problems = append(problems, fmt.Sprintf("add %s is lost, but no remove observed it", add.value))
		}
	}
	return problems
}
