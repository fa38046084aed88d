package membership

import (
	"slices"
	"time"

	"github.com/starling-db/starling/ring"
)

// Report records the outcome of a request to a node. latency is the round-trip time and is used
// only if outcome is OK. Reports about nodes that gossip has never seen are ignored.
func (d *Detector) Report(id ring.NodeID, outcome Outcome, latency time.Duration) {
	h := (*d.nodes.Load())[id]
	if h == nil {
		return
	}
	now := d.opts.Now()
	if outcome == OK {
		h.latency.add(latency)
		h.lastReplyNanos.Store(int64(now.Sub(d.start)))
		if h.currentState() == Alive && (h.consecutiveTimeouts.Load() == 0 || latency > d.opts.SlowReplyThreshold) {
			return // common case: no state change, so skip the lock
		}
	} else if d.inStallGracePeriod(now) {
		outcome = Ignored // the failure may be due to this process's stall
	}
	d.updateAndNotify(func() { d.applyOutcome(id, h, outcome, latency, now) })
}

func (d *Detector) applyOutcome(id ring.NodeID, h *nodeHealth, outcome Outcome, latency time.Duration, now time.Time) {
	switch outcome {
	case OK:
		// A slow reply normally leaves a Suspect node Suspect; otherwise every reply of a slow node
		// would make it Alive again. A slow reply to a probe is the exception, because a distant
		// node, whose replies are always slow, would otherwise stay Suspect forever.
		if prompt := latency <= d.opts.SlowReplyThreshold; prompt || h.probing {
			h.consecutiveTimeouts.Store(0)
			if h.currentState() == Suspect {
				h.probing, h.recoveredAt = false, now
				d.setState(id, h, Alive, "responding again")
			}
		}
	case Timeout:
		if int(h.consecutiveTimeouts.Add(1)) >= timeoutsToSuspect || h.currentState() == Suspect {
			d.markSuspect(id, h, now, "requests are timing out")
		}
	case Unreachable:
		h.lastReplyNanos.Store(noReplyNanos)
		d.markSuspect(id, h, now, "connection failed")
	case Ignored:
		d.endProbe(h, now)
	}
}

// markSuspect marks an Alive node as Suspect. If the node is already Suspect and being probed, it
// doubles the probe backoff. The caller must hold d.mu.
func (d *Detector) markSuspect(id ring.NodeID, h *nodeHealth, now time.Time, reason string) {
	switch h.currentState() {
	case Alive:
		if now.Sub(h.recoveredAt) > backoffResetAfter {
			h.backoff = minBackoff
		} else {
			h.backoff = min(2*h.backoff, maxBackoff)
		}
		h.probing = true // lets endProbe schedule the first probe
		d.endProbe(h, now)
		d.setState(id, h, Suspect, reason)
	case Suspect:
		if h.probing {
			h.backoff = min(2*h.backoff, maxBackoff)
			d.endProbe(h, now)
		}
	}
}

// endProbe ends the in-flight probe, if any, and schedules the next one.
func (d *Detector) endProbe(h *nodeHealth, now time.Time) {
	if h.probing {
		h.probing = false
		h.nextProbeTime = now.Add(d.jitter(h.backoff))
	}
}

// jitter scales pause by a random factor in [0.75, 1.25], so that nodes do not probe a suspect in
// lockstep.
func (d *Detector) jitter(pause time.Duration) time.Duration {
	return pause*3/4 + time.Duration(d.opts.Rand.Int64N(int64(pause/2)+1))
}

// ClaimDueProbes returns the Suspect nodes that are due for a probe, and marks them as being
// probed. The caller must ping each node and pass the outcome to Report. A node is not returned
// again while its probe is in flight, or during the backoff after a failed probe.
func (d *Detector) ClaimDueProbes() []ring.NodeID {
	now := d.opts.Now()
	d.mu.Lock()
	defer d.mu.Unlock()
	var due []ring.NodeID
	for id, h := range *d.nodes.Load() {
		if h.currentState() == Suspect && !h.probing && !now.Before(h.nextProbeTime) {
			h.probing = true
			due = append(due, id)
		}
	}
	slices.SortFunc(due, ring.NodeID.Compare)
	return due
}
