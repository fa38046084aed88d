package datatypes

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/starling-db/starling/test/history"
)

// A set of a counter is both one of its adds and one of its deletes: its value is the amount of an increment, and it
// cancels what it has read. This file holds the rules that apply to sets alone.

// setOrderMargin is how far apart two calls must be for the nodes' clocks to order them. It is twice the default of
// --max-clock-offset.
const setOrderMargin = time.Second

// raceSets sets a counter through two nodes at once.
func (w *worker) raceSets(slot int) {
	var calls sync.WaitGroup
	for range 2 {
		set, _ := w.newWrite()
		set.isSet = true
		it, index := w.recordAdd(&w.counters[slot], counterBucket, incrementsPerCounter, set)
		c := w.randomPinnedClient()
		calls.Go(func() {
			value := strconv.AppendInt(nil, Delta(index), 10)
			set.recordAttempt(c.Put(context.Background(), counterBucket, it.clientKey(), value, set.options()...))
			w.mu.Lock()
			defer w.mu.Unlock()
			it.deletes = append(it.deletes, set)
		})
	}
	calls.Wait()
}

// checkSets verifies that no read includes two sets. The final value must include one if a set is durable and the
// counter was never deleted.
func (it *itemHistory) checkSets(diskLosses []time.Time) []string {
	var counted []int
	for _, read := range it.reads {
		counted = nil
		for i, add := range it.adds {
			if add.isSet && read.timesCounted(i) > 0 {
				counted = append(counted, i)
			}
		}
		if len(counted) > 1 {
			return []string{fmt.Sprintf("the sets %v add up in the read at %v", counted, read.start)}
		}
	}
	wasSet := slices.ContainsFunc(it.adds, func(add *write) bool { return add.isSet && add.isDurable(diskLosses) })
	mayBeDeleted := slices.ContainsFunc(it.deletes, func(d *write) bool { return !d.isSet && d.outcome != history.Refused })
	if wasSet && !mayBeDeleted && len(counted) == 0 {
		return []string{"the final value includes none of the sets"}
	}
	return nil
}

// mayBeReplaced reports whether a set may have lost to another set or a delete before a read ended. It cannot lose
// to one that was on a majority before it began, because it has read that one.
func (it *itemHistory) mayBeReplaced(set *write, read counterRead) bool {
	return slices.ContainsFunc(it.deletes, func(d *write) bool {
		wasRead := d.strict && d.outcome == history.Done && d.end.Add(setOrderMargin).Before(set.start)
		return d != set && d.outcome != history.Refused && !wasRead && !d.start.After(read.end)
	})
}
