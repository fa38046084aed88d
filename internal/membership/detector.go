package membership

import (
	"maps"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/ring"
)

// Detector is a failure detector that combines gossip with request outcomes. It starts no
// goroutines: call Run, or call Tick several times a second. All methods are safe for concurrent
// use. State, Latency and LatencyP95 are lock-free, because every request calls them for several
// nodes.
type Detector struct {
	opts DetectorOptions
	// nodes is copy-on-write: it is replaced under mu when a node is added.
	nodes atomic.Pointer[map[ring.NodeID]*nodeHealth]
	// start is when the Detector was created. lastTickNanos is the time of the last Tick.
	// stallGraceEndNanos is the end of the grace period after a stall of this process (see
	// inStallGracePeriod). Both are stored as nanoseconds since start, so that they follow the
	// monotonic clock.
	start                             time.Time
	lastTickNanos, stallGraceEndNanos atomic.Int64
	numStalls                         atomic.Uint64

	// mu guards the fields below and the non-atomic fields of each nodeHealth. It is never held
	// while a subscriber runs.
	mu                sync.Mutex
	subscribers       []func(StateChange)
	pendingChanges    []StateChange
	deliveringChanges bool // a goroutine is passing pendingChanges to the subscribers
}

// nodeHealth is the detector's state for one node.
type nodeHealth struct {
	state       atomic.Uint32 // a State, based on both gossip and request outcomes
	gossipState State         // Alive, Dead or Left, based on gossip alone
	// markDeadAfterGrace is set if gossip declared the node dead during the grace period after a pause
	// of this process (see Detector.inStallGracePeriod). Tick marks the node Dead when that period
	// ends.
	markDeadAfterGrace bool
	// consecutiveTimeouts is the number of requests to the node that have timed out in a row. It is
	// written only under Detector.mu.
	consecutiveTimeouts atomic.Int32

	// lastReplyNanos is the time of the last reply in nanoseconds since Detector.start, or the
	// constant noReplyNanos if there was no reply or a connection has failed since then.
	lastReplyNanos atomic.Int64
	// nextProbeTime is when a Suspect node will be pinged next. It is the end of the previous probe
	// plus backoff, with jitter. recoveredAt is when a reply last changed the node from Suspect to
	// Alive. probing is true while a probe is in flight.
	nextProbeTime, recoveredAt time.Time
	backoff                    time.Duration
	probing                    bool

	latency latencyTracker
	pings   recentPings
}

// NewDetector returns a Detector in which every node except Self is initially Dead.
func NewDetector(o DetectorOptions) *Detector {
	o = o.EnsureDefaults()
	d := &Detector{opts: o, start: o.Now()}
	d.nodes.Store(&map[ring.NodeID]*nodeHealth{})
	return d
}

// Subscribe registers a callback for all state changes. Changes are delivered one at a time, in
// order. The callback runs on a goroutine that is updating the detector, so it must be fast and
// must not block.
func (d *Detector) Subscribe(f func(StateChange)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.subscribers = append(d.subscribers, f)
}

// State returns the state of a node. A node that gossip has never seen is Dead.
func (d *Detector) State(id ring.NodeID) State {
	if id == d.opts.Self {
		return Alive
	}
	if h := (*d.nodes.Load())[id]; h != nil {
		return State(h.state.Load())
	}
	return Dead
}

// noReplyNanos is the value of nodeHealth.lastReplyNanos if there is no reply since the last failure.
const noReplyNanos = math.MinInt64

// Responsive reports whether the node is alive according to gossip, replied recently, and has had
// no connection failure since. A responsive Suspect is slow rather than down.
func (d *Detector) Responsive(id ring.NodeID) bool { return d.RepliedWithin(id, maxResponsiveReplyAge) }

// RepliedWithin is like Responsive, but accepts a reply of up to the given age.
func (d *Detector) RepliedWithin(id ring.NodeID, maxAge time.Duration) bool {
	h := (*d.nodes.Load())[id]
	if h == nil {
		return id == d.opts.Self
	}
	if s := h.currentState(); s != Alive && s != Suspect {
		return false
	}
	at := h.lastReplyNanos.Load()
	return at != noReplyNanos && d.opts.Now().Sub(d.start)-time.Duration(at) <= maxAge
}

// Latency returns the node's smoothed round-trip time, or 0 if none has been measured.
func (d *Detector) Latency(id ring.NodeID) time.Duration {
	if h := (*d.nodes.Load())[id]; h != nil {
		return h.latency.smoothed()
	}
	return 0
}

// LatencyP95 returns the p95 of the node's recent round-trip times, or 0 if there are too few
// samples.
func (d *Detector) LatencyP95(id ring.NodeID) time.Duration {
	if h := (*d.nodes.Load())[id]; h != nil {
		return h.latency.p95()
	}
	return 0
}

// getOrCreate returns the node's record, creating it as Dead if necessary. The caller must hold
// d.mu.
func (d *Detector) getOrCreate(id ring.NodeID) *nodeHealth {
	if h := (*d.nodes.Load())[id]; h != nil {
		return h
	}
	h := &nodeHealth{}
	h.lastReplyNanos.Store(noReplyNanos)
	next := maps.Clone(*d.nodes.Load())
	next[id] = h
	d.nodes.Store(&next)
	return h
}

func (h *nodeHealth) currentState() State { return State(h.state.Load()) }

// setState changes a node's state and queues the change for subscribers. The caller must hold d.mu.
func (d *Detector) setState(id ring.NodeID, h *nodeHealth, to State, reason string) {
	from := h.currentState()
	if from == to {
		return
	}
	h.state.Store(uint32(to))
	d.pendingChanges = append(d.pendingChanges, StateChange{Node: id, From: from, To: to, Reason: reason})
}

// updateAndNotify runs the update function f with d.mu held, and then delivers the queued state
// changes to subscribers. Subscribers run without the lock. They still see changes in order,
// because only one goroutine at a time drains the queue.
func (d *Detector) updateAndNotify(f func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	f()
	if d.deliveringChanges {
		return
	}
	d.deliveringChanges = true
	for len(d.pendingChanges) > 0 {
		batch, subscribers := d.pendingChanges, d.subscribers
		d.pendingChanges = nil
		d.mu.Unlock()
		for _, c := range batch {
			for _, notify := range subscribers {
				notify(c)
			}
		}
		d.mu.Lock()
	}
	d.deliveringChanges = false
}
