package membership

import (
	"context"
	"sync"
	"time"

	"github.com/starling-db/starling/ring"
)

// Run calls Tick and probes suspects until ctx is done, then waits for in-flight probes. ping
// probes one node and returns the outcome and latency, which Run passes to Report. ping must honor
// its context.
func (d *Detector) Run(ctx context.Context, ping func(context.Context, ring.NodeID) (Outcome, time.Duration)) {
	const tick, probeTimeout = 100 * time.Millisecond, time.Second
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	var probes sync.WaitGroup // at most one probe per node; see ClaimDueProbes
	defer probes.Wait()
	d.Tick()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		d.Tick()
		for _, id := range d.ClaimDueProbes() {
			probes.Go(func() {
				ctx, cancel := context.WithTimeout(ctx, probeTimeout)
				defer cancel()
				outcome, latency := ping(ctx, id)
				d.Report(id, outcome, latency)
			})
		}
	}
}

// Tick detects stalls of this process, such as a long GC pause. During the grace period after a
// stall, gossip's reports of dead nodes are deferred. Tick applies those reports once the period is
// over. It should be called several times a second.
func (d *Detector) Tick() {
	now := d.opts.Now()
	stalled := d.inStallGracePeriod(now)
	d.lastTickNanos.Store(int64(now.Sub(d.start)))
	if stalled {
		return
	}
	d.updateAndNotify(func() {
		for id, h := range *d.nodes.Load() {
			if h.markDeadAfterGrace {
				h.markDeadAfterGrace = false
				d.markGone(id, h, Dead, "unreachable by gossip")
			}
		}
	})
}

// NumStalls returns the number of detected stalls of this process.
func (d *Detector) NumStalls() uint64 { return d.numStalls.Load() }

// inStallGracePeriod reports whether this process stalled within the last stallGrace, for example
// because of SIGSTOP, a long GC pause or CPU starvation. In that period, apparent failures of peers
// are probably caused by the stall.
//
// Every call checks for a new stall. Checking only in Tick would be too late, because an overdue
// timer may report a failure before the first Tick after the stall.
func (d *Detector) inStallGracePeriod(now time.Time) bool {
	at := int64(now.Sub(d.start))
	ticked := d.lastTickNanos.Load()
	if ticked != 0 && at-ticked > int64(stallThreshold) && d.lastTickNanos.CompareAndSwap(ticked, at) {
		d.numStalls.Add(1)
		d.stallGraceEndNanos.Store(at + int64(stallGrace))
		return true
	}
	return at < d.stallGraceEndNanos.Load()
}

// OnGossipAlive records that gossip considers a peer alive. A Dead or Left peer becomes Alive. A
// Suspect peer stays Suspect, because gossip shows only that some node can reach the peer, not that
// this node can.
func (d *Detector) OnGossipAlive(id ring.NodeID) {
	if id == d.opts.Self {
		return
	}
	d.updateAndNotify(func() {
		h := d.getOrCreate(id)
		h.markDeadAfterGrace = false
		if h.gossipState == Alive {
			return
		}
		h.gossipState, h.probing = Alive, false
		h.consecutiveTimeouts.Store(0)
		d.setState(id, h, Alive, "reachable by gossip")
	})
}

// OnGossipDead records that gossip declared a node dead. After a stall of this process, the change
// is deferred until the grace period ends, and dropped if gossip reports the node alive by then.
func (d *Detector) OnGossipDead(id ring.NodeID) {
	now := d.opts.Now()
	inGrace := d.inStallGracePeriod(now)
	d.updateAndNotify(func() {
		h := (*d.nodes.Load())[id]
		if h == nil {
			return
		}
		if inGrace {
			h.markDeadAfterGrace = true
			return
		}
		d.markGone(id, h, Dead, "unreachable by gossip")
	})
}

// OnGossipLeft records that a node announced its departure.
func (d *Detector) OnGossipLeft(id ring.NodeID) {
	d.updateAndNotify(func() {
		if h := (*d.nodes.Load())[id]; h != nil {
			d.markGone(id, h, Left, "announced that it is leaving")
		}
	})
}

// markGone moves a node to Dead or Left and resets its request history. The caller must hold d.mu.
func (d *Detector) markGone(id ring.NodeID, h *nodeHealth, to State, reason string) {
	h.gossipState, h.markDeadAfterGrace, h.probing = to, false, false
	h.recoveredAt = time.Time{}
	h.consecutiveTimeouts.Store(0)
	h.lastReplyNanos.Store(noReplyNanos)
	d.setState(id, h, to, reason)
}
