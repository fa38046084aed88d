package transport

import "time"

const (
	// A fragment is a sixteenth of the window, so that sending one adds little delay. The smallest
	// fills two Ethernet packets.
	fragmentsPerWindow = 16
	minFragmentBytes   = 2800
	maxFragmentBytes   = 64 << 10

	minWindowBytes     = 2 * minFragmentBytes
	initialWindowBytes = 32 << 10
	maxWindowBytes     = streamWindowBytes
	// fairnessBytes is added to the window in each round, so that windows that share a link converge.
	fairnessBytes = minFragmentBytes / 2
	// startupGain multiplies a new window in each round until its bursts cause a delay.
	startupGain = 16

	// minTargetDelay is the queueing delay that a window aims for, unless a quarter of the base round
	// trip is longer.
	minTargetDelay = 20 * time.Millisecond
	// drainPeriod is how often all windows let the link's queue drain, to measure the base round trip.
	drainPeriod = 10 * time.Second
)

// window is a delay-based congestion controller for one direction of a connection, similar to LEDBAT
// (RFC 6817). It limits the unacknowledged bytes to what the link delivers in one base round trip plus
// a small target delay. The link then stays busy, while its queue stays short enough for clients'
// requests and for failure detection.
//
// A window does no I/O, reads no clock, and is not safe for concurrent use.
type window struct {
	size     int // limit on inFlight, in bytes
	inFlight int
	unacked  []sentMessage // oldest first

	base      baseRoundTrip
	round     windowRound
	starting  bool // no round has seen a delay yet
	congested bool // the previous round exceeded the target delay
}

// sentMessage is a message that awaits its acknowledgment.
type sentMessage struct {
	at       time.Time
	size     int
	inFlight int // unacknowledged bytes after it was sent, including its own
}

// windowRound holds the measurements of one round, which lasts until the messages that were in flight
// at its first acknowledgment have been acknowledged.
type windowRound struct {
	messagesLeft               int
	minRoundTrip, maxRoundTrip time.Duration
	maxRate                    float64 // bytes per second
	maxInFlight                int
	limited                    bool // the sender had to wait for the window
}

func newWindow() window { return window{size: initialWindowBytes, starting: true} }

// fragmentBytes returns the maximum size of the next message.
func (w *window) fragmentBytes() int {
	return min(max(w.size/fragmentsPerWindow, minFragmentBytes), maxFragmentBytes)
}

// trySend records a message as sent, or returns false if it must wait for an acknowledgment.
func (w *window) trySend(size int, now time.Time) bool {
	limit := w.size
	if w.isDraining(now) {
		limit /= 2
	}
	if w.inFlight >= limit {
		w.round.limited = true
		return false
	}
	w.inFlight += size
	w.unacked = append(w.unacked, sentMessage{at: now, size: size, inFlight: w.inFlight})
	return true
}

// isDraining reports whether the window is halved at this time. The periods follow the wall clock, so
// that all nodes drain together. Otherwise each would mistake the others' queue for distance, and add
// its own target delay on top.
func (w *window) isDraining(now time.Time) bool {
	return !w.starting && now.Sub(now.Truncate(drainPeriod)) < min(2*w.base.get()+w.targetDelay(), drainPeriod/4)
}

func (w *window) targetDelay() time.Duration { return max(minTargetDelay, w.base.get()/4) }

// acknowledge records that the oldest count messages have arrived. It returns false if count is zero
// or exceeds the messages in flight.
func (w *window) acknowledge(count uint64, now time.Time) bool {
	if count == 0 || count > uint64(len(w.unacked)) {
		return false
	}
	r := &w.round
	newest := w.unacked[count-1]
	roundTrip := max(now.Sub(newest.at), time.Microsecond)
	if r.messagesLeft == 0 {
		r.messagesLeft = len(w.unacked)
		r.minRoundTrip = roundTrip
	}
	for _, m := range w.unacked[:count] {
		w.inFlight -= m.size
	}
	w.unacked = w.unacked[count:]

	w.base.observe(roundTrip, now)
	r.minRoundTrip = min(r.minRoundTrip, roundTrip)
	r.maxRoundTrip = max(r.maxRoundTrip, roundTrip)
	r.maxInFlight = max(r.maxInFlight, newest.inFlight)
	// All bytes that were in flight when a message was sent arrive within its round trip.
	r.maxRate = max(r.maxRate, float64(newest.inFlight)/roundTrip.Seconds())
	r.messagesLeft -= int(count)
	if r.messagesLeft <= 0 {
		w.resize(*r)
		*r = windowRound{}
	}
	return true
}

// resize adapts the window to a finished round.
func (w *window) resize(r windowRound) {
	if !r.limited && r.maxInFlight < initialWindowBytes {
		return // a few small messages reveal nothing about the link's capacity
	}
	base, target := w.base.get(), w.targetDelay()
	fitting := int(min(r.maxRate*(base+target).Seconds(), maxWindowBytes)) + fairnessBytes
	// The minimum ignores delays that affect only some messages, such as a retransmission.
	congested := r.minRoundTrip-base > target
	hasSpareCapacity := r.maxRoundTrip-base < target/4
	switch {
	case congested && w.congested:
		w.size = min(w.size, fitting)
	case congested:
		w.size = min(w.size, max(fitting, w.size/2)) // one slow round may be a pause of either process
	case hasSpareCapacity && w.starting:
		w.size = max(w.size, startupGain*r.maxInFlight)
	case hasSpareCapacity:
		w.size = max(w.size, 2*r.maxInFlight)
	case r.limited:
		w.size = max(w.size, fitting)
	}
	w.size = min(max(w.size, minWindowBytes), maxWindowBytes)
	w.congested = congested
	w.starting = w.starting && hasSpareCapacity
}

// baseRoundTrip estimates the round trip of an idle link: the minimum of the current and the previous
// drain period. Older samples are forgotten, because routes change.
type baseRoundTrip struct {
	period            time.Time
	current, previous time.Duration // zero if the period has no sample
}

func (b *baseRoundTrip) observe(roundTrip time.Duration, now time.Time) {
	if period := now.Truncate(drainPeriod); !period.Equal(b.period) {
		previous := b.current
		if period.Sub(b.period) > drainPeriod {
			previous = 0
		}
		*b = baseRoundTrip{period: period, current: roundTrip, previous: previous}
	}
	b.current = min(b.current, roundTrip)
}

func (b *baseRoundTrip) get() time.Duration {
	if b.previous == 0 {
		return b.current
	}
	return min(b.current, b.previous)
}
