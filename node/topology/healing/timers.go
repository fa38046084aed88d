package healing

import (
	"time"

	"github.com/starling-db/starling/ring"
)

// maxSampleGap is the most time that one sample accounts for. A process that was paused has not
// observed the members in the meantime.
const maxSampleGap = 3 * time.Second

// Liveness is the state of a member according to gossip.
type Liveness struct {
	Dead bool
	// Since identifies the period of death, so that a return between two samples is noticed. It is zero
	// if gossip does not know the member.
	Since time.Time
	// Sick is true if the member is flapping or stalled. Its returns do not mean that an outage is ending.
	Sick bool
}

// Timers measures how long this node has seen members as dead. The zero value is ready for use.
type Timers struct {
	dead             map[ring.NodeID]deadTimer
	settled, running time.Duration
}

type deadTimer struct {
	since   time.Time
	elapsed time.Duration
}

// Advance returns the timers after a sample of all members, taken elapsed after the previous sample.
func (t Timers) Advance(elapsed time.Duration, members map[ring.NodeID]Liveness) Timers {
	elapsed = min(elapsed, maxSampleGap)
	next := Timers{dead: make(map[ring.NodeID]deadTimer), settled: t.settled + elapsed, running: t.running + elapsed}
	returned := false
	for id, now := range members {
		last, wasDead := t.dead[id]
		switch continues := now.Dead && (now.Since.IsZero() || now.Since.Equal(last.since)); {
		case wasDead && continues:
			next.dead[id] = deadTimer{last.since, last.elapsed + elapsed}
			continue
		case now.Dead:
			next.dead[id] = deadTimer{since: now.Since}
		}
		returned = returned || wasDead && !now.Sick
	}
	if returned {
		next.settled = 0
	}
	return next
}

// DeadFor returns how long each dead member has been dead.
func (t Timers) DeadFor() map[ring.NodeID]time.Duration {
	out := make(map[ring.NodeID]time.Duration, len(t.dead))
	for id, timer := range t.dead {
		out[id] = timer.elapsed
	}
	return out
}

// Settled returns the time since a dead member last returned, or since the first sample.
func (t Timers) Settled() time.Duration { return t.settled }

// Running returns the time since the first sample.
func (t Timers) Running() time.Duration { return t.running }
