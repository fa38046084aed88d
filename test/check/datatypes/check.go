package datatypes

import (
	"fmt"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/history"
)

// incrementsPerCounter is the number of increments after which the workload abandons a counter.
// Increment i adds 4^i, so digit i of the value in base 4 shows how often that increment counted.
const incrementsPerCounter = 31

// Delta returns the amount of a counter's increment i, which must be less than 31.
func Delta(i int) int64 { return 1 << (2 * i) }

// CheckSum verifies the final value of a counter that was never deleted, and to which another
// workload added Delta(i) with outcomes[i].
func CheckSum(outcomes []history.Outcome, final int64) (problems []string) {
	it := &itemHistory{reads: []counterRead{{count: final}}}
	for _, outcome := range outcomes {
		it.adds = append(it.adds, &write{outcome: outcome})
	}
	return checkCounter(it, nil, new(history.Coverage).Tally(CounterName))
}

// write is an increment, an add to a set, or a delete of either.
type write struct {
	start, end time.Time
	outcome    history.Outcome
	strict     bool // the write required a strict majority
	// mayRunLate reports that lost data or a wrong clock may let an abandoned attempt take effect until its deadline.
	mayRunLate bool
	// For an add to a set, value identifies the add, and millis is the timestamp of its request ID.
	// For a remove, they are the value and the timestamp of the version that it read.
	value  string
	millis int64
	isSet  bool // the write sets a counter
}

// itemHistory is the history of a counter or of an element of a set.
type itemHistory struct {
	key           history.Key
	adds, deletes []*write
	// reads lists the successful reads of a counter. The last is the final read.
	reads []counterRead
	// finalValue is the value of an element in the final read, or empty if it was absent.
	finalValue string
}

// counterRead is a successful read of a counter.
type counterRead struct {
	start, end time.Time
	count      int64
	strict     bool // the read required a strict majority, or all owners
	isWeak     bool // the read was below quorum
}

// timesCounted returns how often the result includes increment i.
func (r counterRead) timesCounted(i int) int64 { return r.count >> (2 * i) & 3 }

// isDurable reports whether more replicas acknowledged w than have lost their disks since it began.
func (w *write) isDurable(diskLosses []time.Time) bool {
	copies := 1
	if w.strict {
		copies = 2
	}
	for _, at := range diskLosses {
		if !at.Before(w.start) {
			copies--
		}
	}
	return w.outcome == history.Done && copies > 0
}

// isRequired reports whether the final value must reflect w, and counts w if it was acknowledged.
func (w *write) isRequired(diskLosses []time.Time, mayBeDeleted bool, tally history.Tally) bool {
	switch {
	case w.outcome != history.Done:
	case !w.isDurable(diskLosses):
		tally.Count(history.LostDisk, 1)
	case mayBeDeleted:
		tally.Count(history.PossiblyDeleted, 1)
	default:
		tally.Judge(1)
		return true
	}
	return false
}

// checkCounter verifies that no increment counts twice or after a rejection, and that the final value
// includes the durable increments. If no disk was lost, it also verifies each read at quorum. Each
// read is one case, as are each acknowledged increment and each later read at quorum of an increment.
func checkCounter(it *itemHistory, diskLosses []time.Time, tally history.Tally) (problems []string) {
	for _, read := range it.reads {
		tally.Judge(1)
		if read.count>>(2*len(it.adds)) != 0 {
			return []string{fmt.Sprintf("the value %d is not a sum of increments", read.count)}
		}
		for i, add := range it.adds {
			if times := read.timesCounted(i); times > 1 || times == 1 && add.outcome == history.Refused {
				return []string{fmt.Sprintf("increment %d (%s) counts %d times", i, add.outcome, times)}
			}
		}
	}
	problems = it.checkSets(diskLosses)
	final := it.reads[len(it.reads)-1]
	for i, add := range it.adds {
		if add.isRequired(diskLosses, it.mayBeCanceled(add, final), tally) && final.timesCounted(i) == 0 {
			problems = append(problems, fmt.Sprintf("acknowledged increment %d is lost", i))
		} else {
			problems = append(problems, it.checkQuorumReads(i, len(diskLosses) > 0, tally)...)
		}
	}
	return problems
}

// checkQuorumReads verifies that once increment i is on a majority, reads at quorum include it until it
// is deleted, and never afterward. That holds for sloppy reads too, because a total is never stale.
func (it *itemHistory) checkQuorumReads(i int, lostDisk bool, tally history.Tally) []string {
	since, ok := it.onMajoritySince(i)
	if !ok {
		return nil
	}
	if it.adds[i].isSet { // another attempt of the set may have a timestamp from a faster clock
		since = since.Add(setOrderMargin)
	}
	for n, read := range it.reads {
		if read.isWeak || !read.start.After(since) {
			continue
		}
		canceled := slices.ContainsFunc(it.deletes, func(d *write) bool {
			// Fallbacks may have acknowledged a sloppy delete, but they deliver it before the final read.
			return (d.strict || n == len(it.reads)-1) && d.outcome == history.Done && d.start.After(since) && d.end.Before(read.start)
		})
		if lostDisk {
			tally.Count(history.LostDisk, 1)
			continue
		}
		if !canceled && it.mayBeCanceled(it.adds[i], read) {
			tally.Count(history.PossiblyDeleted, 1)
			continue
		}
		tally.Judge(1)
		switch counted := read.timesCounted(i) == 1; {
		case counted && canceled:
			return []string{fmt.Sprintf("increment %d survived a later delete, in the read at %v", i, read.start)}
		case !counted && !canceled:
			return []string{fmt.Sprintf("the read at %v misses increment %d", read.start, i)}
		}
	}
	return nil
}

// onMajoritySince returns a time by which a majority of the owners had increment i.
func (it *itemHistory) onMajoritySince(i int) (since time.Time, ok bool) {
	if add := it.adds[i]; add.strict && add.outcome == history.Done {
		return add.end, true
	}
	for _, read := range it.reads {
		if read.strict && read.timesCounted(i) == 1 {
			return read.end, true
		}
	}
	return since, false
}

// mayBeCanceled reports whether a delete may have observed an increment before a read ended. An
// acknowledged delete has read the counter before its call returned. A delete with an
// unknown outcome can run as long as its request ID is valid.
func (it *itemHistory) mayBeCanceled(add *write, read counterRead) bool {
	if add.isSet {
		return it.mayBeReplaced(add, read)
	}
	return slices.ContainsFunc(it.deletes, func(d *write) bool {
		latest := d.end
		if d.mayRunLate {
			latest = d.end.Add(callTimeout)
		}
		if d.outcome == history.Unknown {
			latest = d.start.Add(causal.RetryWindow + callTimeout)
		}
		return d.outcome != history.Refused && !add.start.After(latest) && !d.start.After(read.end)
	})
}

// checkElement verifies that an element's final value was added, that durable adds win over the
// removes that did not observe them, and that durable removes stay in effect. The final value is one
// case, and so is each acknowledged add and remove.
func checkElement(it *itemHistory, diskLosses []time.Time, tally history.Tally) (problems []string) {
	if it.finalValue != "" {
		tally.Judge(1)
		if !slices.ContainsFunc(it.adds, func(a *write) bool {
			return a.value == it.finalValue && a.outcome != history.Refused
		}) {
			problems = append(problems, fmt.Sprintf("add %s was rejected or never sent", it.finalValue))
		}
	}
	for _, d := range it.deletes {
		if d.isRequired(diskLosses, false, tally) && it.finalValue != "" && d.value == it.finalValue {
			problems = append(problems, fmt.Sprintf("add %s survived its remove", it.finalValue))
		}
	}
	for _, add := range it.adds {
		// An absent element requires a remove that may have observed each acknowledged add. Reads
		// return the newest value, so a remove cannot have observed adds newer than the value it
		// read.
		mayBeRemoved := slices.ContainsFunc(it.deletes, func(d *write) bool {
			return d.outcome != history.Refused && d.millis >= add.millis
		})
		if add.isRequired(diskLosses, mayBeRemoved, tally) && it.finalValue == "" {
			problems = append(problems, fmt.Sprintf("add %s is lost, but no remove observed it", add.value))
		}
	}
	return problems
}
