package causal

import (
	"fmt"
	"time"
)

const (
	logicalCounterBits = 16
	maxHLCMillis       = 1<<48 - 1 // highest Unix time, in milliseconds, that an HLC can hold
)

// HLC is a hybrid logical clock timestamp. The upper 48 bits hold Unix milliseconds, and the lower
// 16 bits hold a logical counter. The zero value means unset: no write has it, and it has no effect
// as a low watermark or an expiration time.
type HLC uint64

// MaxHLC is the highest timestamp, which falls in the year 10889.
const MaxHLC = HLC(1<<64 - 1)

// NewHLC returns the timestamp with the given Unix milliseconds and counter. It clamps ms to the
// unsigned 48-bit range.
func NewHLC(ms int64, counter uint16) HLC {
	ms = min(max(ms, 0), maxHLCMillis)
	return HLC(ms)<<logicalCounterBits | HLC(counter)
}

// Millis returns the physical part of h, in Unix milliseconds.
func (h HLC) Millis() int64 { return int64(h >> logicalCounterBits) }

// Counter returns the logical counter, which orders timestamps within one millisecond.
func (h HLC) Counter() uint16 { return uint16(h) }

// Time returns the physical part of h as a UTC time.
func (h HLC) Time() time.Time { return time.UnixMilli(h.Millis()).UTC() }

// Next returns the smallest timestamp greater than h. A counter overflow carries into the
// milliseconds. [MaxHLC] has no successor and is returned unchanged.
func (h HLC) Next() HLC {
	if h == MaxHLC {
		return h
	}
	return h + 1
}

// Boundary rounds h down to a whole second and returns the timestamp just before that. For example,
// 12:00:05.300 yields the last timestamp of 12:00:04.999. The result is zero if h is in the first
// second of Unix time. The one-second log segments of continuous backup end at such boundaries.
func (h HLC) Boundary() HLC { return max(NewHLC(h.Millis()/1000*1000, 0), 1) - 1 }

// String formats h as an RFC 3339 time with milliseconds, followed by a slash and the counter.
func (h HLC) String() string {
	return fmt.Sprintf("%s/%d", h.Time().Format("2006-01-02T15:04:05.000Z"), h.Counter())
}
