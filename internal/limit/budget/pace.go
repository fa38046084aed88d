package budget

import (
	"math"
	"time"
)

// Limit names the factor that limits the rate of streaming or of a rebuild. The values are part of
// the API; see MoveProgress.limit in ring.proto.
type Limit string

// The limiting factors.
const (
	LimitRate          Limit = "transfer_rate"     // the configured maximum
	LimitSlowStart     Limit = "slow_start"        // the rate is still rising
	LimitClientLatency Limit = "client_latency"    // between the floor and the maximum
	LimitFloor         Limit = "transfer_min_rate" // client latency holds the rate at the floor
	LimitRequests      Limit = "requests"          // many requests transfer little data
	LimitSource        Limit = "source"            // the network, or the disks or CPUs of the sources
	LimitLocal         Limit = "local"             // this node's disk or CPU
	LimitDiskSpace     Limit = "disk_space"
	LimitStalled       Limit = "stalled" // no source is being read
)

// Pace describes the recent speed of streaming and rebuilds.
type Pace struct {
	BytesPerSecond uint64
	Limit          Limit
}

// IsMoving reports whether the work is making progress.
func (p Pace) IsMoving() bool { return p.Limit != LimitStalled && p.Limit != LimitDiskSpace }

// TimeFor returns the time that the given number of bytes take at this pace, or 0 if that is unknown.
func (p Pace) TimeFor(bytes uint64) time.Duration {
	if p.BytesPerSecond == 0 {
		return 0
	}
	const maxSeconds = float64(math.MaxInt64 / time.Second)
	return time.Duration(min(float64(bytes)/float64(p.BytesPerSecond), maxSeconds) * float64(time.Second))
}

// activity is a state in which a worker spends time. working includes the other states.
type activity int

const (
	working activity = iota
	fetching
	waitingForBytes
	waitingForRequests
	numActivities
)

const (
	// meterWindow is the age at which a measurement has 1/e of its original weight.
	meterWindow = 10 * time.Second
	// stalledAfter is the time without workers after which the work counts as stalled.
	stalledAfter = time.Second
	// minWaitShare is the share of their time that workers must wait for a token bucket before it counts
	// as the limit. A worker waits only if the bucket is empty, so a small share is proof enough.
	minWaitShare = 0.1
)

// meter keeps exponentially decaying sums of the bytes transferred and of the time that workers spend
// in each activity. It does no I/O and reads no clock.
type meter struct {
	updated    time.Time
	lastWorked time.Time // the last time at which a worker existed
	numWorkers [numActivities]int
	seconds    [numActivities]float64
	// bytes were transferred in elapsed seconds. Both decay alike.
	bytes, elapsed float64
}

// advance accounts for the time since the last update.
func (m *meter) advance(now time.Time) {
	if now.Before(m.updated) { // the clock was set back
		m.updated = now
	}
	if m.numWorkers[working] > 0 {
		m.lastWorked = now
	}
	decay := math.Exp(-now.Sub(m.updated).Seconds() / meterWindow.Seconds())
	added := meterWindow.Seconds() * (1 - decay)
	for a, n := range m.numWorkers {
		m.seconds[a] = m.seconds[a]*decay + float64(n)*added
	}
	m.bytes, m.elapsed, m.updated = m.bytes*decay, m.elapsed*decay+added, now
}

// addWorkers records that n workers began an activity, or ended it if n is negative.
func (m *meter) addWorkers(now time.Time, a activity, n int) {
	m.advance(now)
	if a == working && now.Sub(m.lastWorked) >= restartAfter {
		*m = meter{updated: now, numWorkers: m.numWorkers} // the pause would lower the rate
	}
	m.numWorkers[a] += n
}

func (m *meter) addBytes(now time.Time, bytes int) {
	m.advance(now)
	m.bytes += float64(bytes)
}

// pace returns the recent pace. byteLimit is the reason for the rate of the byte limiter.
func (m *meter) pace(now time.Time, byteLimit Limit) Pace {
	m.advance(now)
	if now.Sub(m.lastWorked) >= stalledAfter {
		return Pace{Limit: LimitStalled}
	}
	var p Pace
	if m.elapsed > 0 {
		p.BytesPerSecond = uint64(m.bytes / m.elapsed)
	}
	forBytes, forRequests := m.seconds[waitingForBytes], m.seconds[waitingForRequests]
	waiting := forBytes + forRequests
	local := m.seconds[working] - m.seconds[fetching] - waiting
	isThrottled := waiting >= minWaitShare*m.seconds[working]
	switch {
	case isThrottled && forRequests > forBytes:
		p.Limit = LimitRequests
	case isThrottled:
		p.Limit = byteLimit
	case m.seconds[fetching] > local:
		p.Limit = LimitSource
	default:
		p.Limit = LimitLocal
	}
	return p
}

// TrackWork records that the caller is copying data from a source, until it calls done.
func (p *StreamLimiter) TrackWork() (done func()) { return p.track(working) }

// TrackFetch records that such a caller waits for the source's reply, until it calls done.
func (p *StreamLimiter) TrackFetch() (done func()) { return p.track(fetching) }

func (p *StreamLimiter) track(a activity) (done func()) {
	add := func(n int) {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.meter.addWorkers(p.budget.settings.Now(), a, n)
	}
	add(1)
	return func() { add(-1) }
}

// Pace returns the recent rate, and the factor that limits it.
func (p *StreamLimiter) Pace() Pace {
	p.mu.Lock()
	defer p.mu.Unlock()
	byteLimit := p.slowStart.limit()
	if p.clientsIdleLocked() {
		byteLimit = LimitRate
	}
	return p.meter.pace(p.budget.settings.Now(), byteLimit)
}
