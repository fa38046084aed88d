package history

import (
	"math"
	"time"

	"github.com/starling-db/starling/causal"
)

// This file decides where to probe a process's log objects for a given time. A process numbers its objects
// consecutively, and their end times never decrease, so a number can be interpolated from a time.

// unlistedRange is a range of one process's log objects that a listing has skipped.
type unlistedRange struct {
	node    [16]byte
	process uint64
	// The range holds the numbers [first, end). An object with the number first was seen.
	first, end uint64
	// earliest is the end time of that object. No object of the range ends after latest.
	earliest, latest causal.HLC
	numProbes        int // how many probes have narrowed the range
}

// noEnd is the end of a range that extends to the process's last object, whose number is unknown.
const noEnd = math.MaxUint64

// overlaps reports whether an object of the range may end in (from, to].
func (u unlistedRange) overlaps(from, to causal.HLC) bool { return u.latest > from && u.earliest <= to }

// tolerance returns how many needless objects around the given number are listed instead of probing again.
// That is up to half a page, and less in a short log, so that short logs take the same path as long ones.
func tolerance(number uint64) uint64 { return min(max(number/8, 4), namesPerPage/2) }

// isNear reports whether few of the range's objects end by t. A process normally writes at most one per second.
func (u unlistedRange) isNear(t causal.HLC, few uint64) bool {
	return u.end-u.first <= few || t.Millis()-u.earliest.Millis() <= int64(few)*time.Second.Milliseconds()
}

// interpolate estimates the number of the object that ends at t.
func (u unlistedRange) interpolate(t causal.HLC) uint64 {
	if t <= u.earliest || u.latest <= u.earliest {
		return u.first
	}
	return u.first + uint64(float64(u.end-u.first)*float64(min(t, u.latest)-u.earliest)/float64(u.latest-u.earliest))
}

// nextProbe returns the number at which to split a range that overlaps (from, to]. ok is false if the range
// has too few other objects to be worth a request.
func (u unlistedRange) nextProbe(from, to causal.HLC) (number uint64, ok bool) {
	first, last := u.interpolate(from), u.interpolate(to)
	switch few := tolerance(first); {
	case !u.isNear(from, few):
		if number = first - min(first, few/4); number <= u.first+few/4 {
			number = u.first + few // the time seems near, so confirm that with an upper bound
		}
	case u.latest > to && u.end-last > 2*tolerance(last):
		number = last + tolerance(last)/2
	default:
		return 0, false
	}
	if u.numProbes > 2 && u.numProbes%2 == 1 {
		number = u.first + (u.end-u.first)/2 // interpolation alone is slow if the rate of uploads varies
	}
	return min(number, u.end-1), true
}

// nextTailProbe is like nextProbe for a range that holds the process's last object. It looks for the object
// that ends at t, or else the last one. interval is the recent time between two objects.
func (u unlistedRange) nextTailProbe(t causal.HLC, interval time.Duration) (number uint64, ok bool) {
	few := tolerance(u.first)
	if u.isNear(t, few) {
		return 0, false
	}
	estimate := u.first + uint64((t.Millis()-u.earliest.Millis())/max(interval, time.Second).Milliseconds())
	if estimate-u.first <= few/2 {
		estimate = u.first + few
	} else {
		estimate -= min(tolerance(estimate)/4, (estimate-u.first)/2)
	}
	if estimate >= u.end || u.end != noEnd && u.numProbes > 2 && u.numProbes%2 == 1 {
		return u.first + (u.end-u.first)/2, true
	}
	return min(estimate, max(maxTenDigits, u.first+1)), true
}

// maxTenDigits is the highest number that sorts correctly in a name.
const maxTenDigits = 9_999_999_999

// split divides the range after a probe at the given number has found the object next, which may be nil.
// ok is false if the range has no objects from that number on.
func (u unlistedRange) split(number uint64, next *logEntry) (before, after unlistedRange, ok bool) {
	u.numProbes++
	before, after = u, u
	if before.end = number; next == nil {
		return before, after, false
	}
	before.latest, after.first, after.earliest = min(u.latest, next.End), next.SeqNum, next.End
	return before, after, next.SeqNum < u.end
}
