package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/internal/testcluster/memnet"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/ring"
)

// injector injects a plan's faults and restarts nodes that went down.
type injector struct {
	c     *cluster
	plan  *Plan
	trace *trace

	mu         sync.Mutex
	cuts       map[link]int // number of active faults that cut each link
	delays     map[link]time.Duration
	heldDown   map[int]bool // held down by a fault
	diskWiped  map[int]bool // disk permanently lost
	faultSpans []faultSpan  // when each fault was active
	snapshots  map[int]diskSnapshot
	corrupted  map[string]corruptRecord // by encoded key
	placement  *placement

	diskLossTimes []time.Time
	partitions    []partitionSpan

	crashes, disksLost         int
	numSkippedFaults           int // faults that had no target
	numSelfStops               int // nodes that stopped on their own
	numRebalances, numDeparted int // topology changes started; nodes that left and stopped
	// everMembers holds every node ID seen in a stable ring. members holds the indexes of the final
	// members, and is nil until the ring has stabilized.
	everMembers map[ring.NodeID]bool
	members     []int
}

// faultSpan is the interval in which a fault was active. until is zero while it is active.
type faultSpan struct {
	kind        FaultKind
	nodes       []int
	from, until time.Time
}

func newInjector(c *cluster, p *Plan, t *trace, itemPlacement *placement) *injector {
	return &injector{
		c: c, plan: p, trace: t, corrupted: map[string]corruptRecord{}, placement: itemPlacement,
		everMembers: map[ring.NodeID]bool{},
		cuts:        map[link]int{}, delays: map[link]time.Duration{},
		heldDown: map[int]bool{}, diskWiped: map[int]bool{},
		snapshots: map[int]diskSnapshot{},
	}
}

// run injects all faults and returns when the last has ended. Meanwhile it restarts nodes that stop
// on their own.
func (in *injector) run(ctx context.Context) {
	var faults, supervisor sync.WaitGroup
	over, cancel := context.WithCancel(ctx)
	supervisor.Go(func() { in.superviseLoop(over) })
	for _, f := range in.plan.Faults {
		if f.Kind == DiskReverted {
			faults.Go(func() {
				if sleep(ctx, f.snapshotTime()) == nil {
					in.takeSnapshot(f.Nodes[0])
				}
			})
		}
		faults.Go(func() {
			if sleep(ctx, f.At) == nil {
				in.runFault(ctx, f)
			}
		})
	}
	faults.Wait()
	if in.plan.Healing != nil {
		<-ctx.Done() // the incidents need the supervisor too
	}
	cancel()
	supervisor.Wait()
}

func (in *injector) takeSnapshot(i int) {
	m := in.c.members[i]
	m.mu.Lock()
	of := m.id
	m.mu.Unlock()
	taken := diskSnapshot{of, m.disk.snapshot(0)}
	in.mu.Lock()
	defer in.mu.Unlock()
	in.snapshots[i] = taken
	in.trace.add(hostID(i), "an image is taken of the disk")
}

// diskSnapshot is a disk snapshot and the ID of the node it was taken from.
type diskSnapshot struct {
	nodeID ring.NodeID
	fs     *vfs.MemFS
}

// crashDowntime is the downtime after a fault that ends in a crash.
const crashDowntime = time.Second

// runFault injects a fault, waits for its duration and heals it.
func (in *injector) runFault(ctx context.Context, f Fault) {
	in.trace.add(clientHost, "fault: %v", f)
	in.mu.Lock()
	at, from := len(in.faultSpans), time.Now()
	in.faultSpans = append(in.faultSpans, faultSpan{kind: f.Kind, nodes: f.Nodes, from: from})
	in.mu.Unlock()
	heal := in.startFault(ctx, f)
	_ = sleep(ctx, f.Duration) // on cancellation, heal early
	if isPartition(f.Kind) {
		in.recordPartition(from)
	}
	if heal != nil && f.EndsInCrash {
		restart := in.holdDown(f.Nodes, func(i int) bool { in.crash(i, f.KeepUnsyncedPercent); return true })
		heal()
		_ = sleep(ctx, crashDowntime)
		if restart != nil {
			restart()
		}
	} else if heal != nil {
		heal()
	} else {
		in.mu.Lock()
		in.numSkippedFaults++
		in.mu.Unlock()
	}
	in.mu.Lock()
	in.faultSpans[at].until = time.Now()
	in.mu.Unlock()
	in.trace.add(clientHost, "over: %v", f.Kind)
}

// startFault injects a fault and returns a function that heals it, or nil if it had no target.
func (in *injector) startFault(ctx context.Context, f Fault) (heal func()) {
	n := in.plan.maxNodes()
	switch f.Kind {
	case Isolate:
		return in.cutLinks(linksBetween(f.Nodes[:1], nodesExcept(n, f.Nodes[:1])))
	case MinorityPartition:
		return in.cutLinks(linksBetween(f.Nodes, nodesExcept(n, f.Nodes)))
	case RegionCut:
		return in.cutLinks(in.plan.Regions.borderLinks(f.Nodes[0]))
	case RingPartition:
		var links []link
		for i, a := range f.Nodes {
			for j, b := range f.Nodes {
				if gap := (j - i + n) % n; gap > 1 && gap < n-1 {
					links = append(links, link{hostID(a), hostID(b)})
				}
			}
		}
		return in.cutLinks(links)
	case BridgePartition:
		half := n / 2
		return in.cutLinks(linksBetween(f.Nodes[1:1+half], f.Nodes[1+half:]))
	case OneWay:
		return in.cutLinks([]link{{hostID(f.Nodes[0]), hostID(f.Nodes[1])}})
	case DropInbound:
		return in.cutLinks(oneWayLinks(nodesExcept(n, f.Nodes), f.Nodes))
	case DropOutbound:
		return in.cutLinks(oneWayLinks(f.Nodes, nodesExcept(n, f.Nodes)))
	case Flap:
		return in.flap(ctx, f)
	case SlowLink:
		return in.delayLinks([]link{{hostID(f.Nodes[0]), hostID(f.Nodes[1])}}, f.Amount)
	case SlowNode:
		return in.delayLinks(append(oneWayLinks(f.Nodes, nodesExcept(n, f.Nodes)), link{hostID(f.Nodes[0]), clientHost}),
			f.Amount)
	case LossyGossip:
		in.c.network.SetLoss(0.4, 0.3)
		return func() { in.c.network.SetLoss(in.plan.GossipLoss, in.plan.GossipDuplicate) }
	case LostReplies:
		return in.cutLinks([]link{{hostID(f.Nodes[0]), clientHost}})
	case Crash, CrashMany:
		return in.holdDown(f.Nodes, func(i int) bool { in.crash(i, f.KeepUnsyncedPercent); return true })
	case Restart:
		return in.holdDown(f.Nodes, func(i int) bool { return in.stop(i) })
	case Pause:
		i := f.Nodes[0]
		restoreLinks := in.cutLinks(append(linksBetween(f.Nodes, nodesExcept(n, f.Nodes)), link{hostID(i), clientHost},
			link{clientHost, hostID(i)}))
		in.c.members[i].disk.updateFaults(func(a *diskFaults) { a.stalled = true })
		return func() {
			in.c.members[i].disk.updateFaults(func(a *diskFaults) { a.stalled = false })
			restoreLinks()
		}
	case ClockJump:
		clock := in.c.members[f.Nodes[0]].clock
		clock.jump(f.Amount)
		return func() { clock.jump(-f.Amount) }
	case Clone:
		return in.startClone(ctx, f)
	case StalledRangeDrop:
		return beginStall(&in.c.stalls.rangeDrops)
	case StalledTransfer:
		return beginStall(&in.c.stalls.transfers)
	case TreeCorrupted, BitFlip:
		if !in.corrupt(ctx, f) {
			return nil
		}
		return func() {} // the cluster must repair the damage itself
	default:
		return in.startDiskFault(f)
	}
}

// startDiskFault implements begin for disk faults.
func (in *injector) startDiskFault(f Fault) (heal func()) {
	switch f.Kind {
	case SyncError:
		in.updateDiskFaults(f.Nodes, func(a *diskFaults) { a.syncFailureRate = 0.5 })
		return func() { in.updateDiskFaults(f.Nodes, func(a *diskFaults) { a.syncFailureRate = 0 }) }
	case WriteError:
		in.updateDiskFaults(f.Nodes, func(a *diskFaults) { a.writeFailureRate = 0.2 })
		return func() { in.updateDiskFaults(f.Nodes, func(a *diskFaults) { a.writeFailureRate = 0 }) }
	case SlowDisk:
		in.updateDiskFaults(f.Nodes, func(a *diskFaults) { a.syncDelay = f.Amount })
		return func() { in.updateDiskFaults(f.Nodes, func(a *diskFaults) { a.syncDelay = 0 }) }
	case DiskFull:
		space := in.c.members[f.Nodes[0]].disk.space
		space.LeaveFree(f.FreeBytes)
		return func() { space.SetFiller(0) }
	case DiskWiped:
		return in.holdDown(f.Nodes, func(i int) bool {
			in.crash(i, 0)
			in.c.members[i].disk.replace(nil)
			in.recordDiskLoss(i, true)
			return true
		})
	case DiskReverted:
		in.mu.Lock()
		image := in.snapshots[f.Nodes[0]]
		in.mu.Unlock()
		if image.fs == nil || image.nodeID != in.c.members[f.Nodes[0]].id { // the node was replaced
			return nil
		}
		return in.holdDown(f.Nodes, func(i int) bool {
			in.crash(i, 0)
			in.c.members[i].disk.replace(image.fs)
			in.recordDiskLoss(i, false)
			return true
		})
	}
	panic(fmt.Sprintf("sim: no such fault: %q", f.Kind))
}

func (in *injector) updateDiskFaults(nodes []int, change func(*diskFaults)) {
	for _, i := range nodes {
		in.c.members[i].disk.updateFaults(change)
	}
}

func (in *injector) recordDiskLoss(i int, gone bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.disksLost++
	in.diskLossTimes = append(in.diskLossTimes, time.Now())
	in.diskWiped[i] = in.diskWiped[i] || gone
}

func (in *injector) crash(i, keep int) {
	if in.c.crash(i, keep) {
		in.trace.add(hostID(i), "crashed")
		in.mu.Lock()
		in.crashes++
		in.mu.Unlock()
	}
}

// stop clears disk delays and shuts a node down gracefully.
func (in *injector) stop(i int) bool {
	in.c.members[i].disk.updateFaults(func(a *diskFaults) { a.stalled, a.syncDelay = false, 0 })
	ok := in.c.stop(i)
	if ok {
		in.trace.add(hostID(i), "stopped")
	}
	return ok
}

// holdDown takes down the nodes that are not already held down or idle. It returns a function that
// restarts them, or nil if there are none.
func (in *injector) holdDown(nodes []int, take func(i int) bool) (heal func()) {
	var held []int
	in.mu.Lock()
	for _, i := range nodes {
		if !in.heldDown[i] && !in.c.isInactive(i) {
			in.heldDown[i] = true
			held = append(held, i)
		}
	}
	in.mu.Unlock()
	if len(held) == 0 {
		return nil
	}
	var taking sync.WaitGroup
	for _, i := range held {
		taking.Go(func() { take(i) })
	}
	taking.Wait()
	return func() {
		in.mu.Lock()
		for _, i := range held {
			delete(in.heldDown, i)
		}
		in.mu.Unlock()
		for _, i := range held {
			in.tryStart(i)
		}
	}
}

func (in *injector) tryStart(i int) {
	if in.c.runningNode(i) != nil || in.c.isInactive(i) {
		return
	}
	if err := in.c.start(i); err != nil {
		in.trace.add(hostID(i), "failed to start: %v", err)
	}
}

// superviseLoop periodically restarts nodes that stopped on their own.
func (in *injector) superviseLoop(ctx context.Context) {
	for sleep(ctx, 500*time.Millisecond) == nil {
		in.restartStoppedNodes()
	}
}

func (in *injector) restartStoppedNodes() {
	for i := range in.c.members {
		if why := in.c.reapIfStopped(i); errors.Is(why, node.ErrDeparted) || errors.Is(why, node.ErrRemoved) {
			in.markDeparted(i)
		} else if why != nil {
			in.trace.add(hostID(i), "stopped by itself: %v", why)
			in.mu.Lock()
			in.numSelfStops++
			in.crashes++ // unsynced data was discarded
			in.mu.Unlock()
		}
		in.mu.Lock()
		held := in.heldDown[i]
		in.mu.Unlock()
		if !held {
			in.tryStart(i)
		}
	}
}

func nodesExcept(n int, excluded []int) (out []int) {
	for i := range n {
		if !slices.Contains(excluded, i) {
			out = append(out, i)
		}
	}
	return out
}

// oneWayLinks returns the links from each node in from to each node in to.
func oneWayLinks(from, to []int) (out []link) {
	for _, a := range from {
		for _, b := range to {
			out = append(out, link{hostID(a), hostID(b)})
		}
	}
	return out
}

func linksBetween(a, b []int) []link { return append(oneWayLinks(a, b), oneWayLinks(b, a)...) }

// cutLinks cuts links and returns a function that restores them. Cuts are reference counted.
func (in *injector) cutLinks(links []link) (restore func()) {
	in.adjustLinks(links, 1, 0)
	return func() { in.adjustLinks(links, -1, 0) }
}

func (in *injector) delayLinks(links []link, by time.Duration) (restore func()) {
	in.adjustLinks(links, 0, by)
	return func() { in.adjustLinks(links, 0, -by) }
}

func (in *injector) adjustLinks(links []link, cuts int, delay time.Duration) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, l := range links {
		in.cuts[l] += cuts
		in.delays[l] += delay
		in.c.setLinkState(l, memnet.LinkState{Cut: in.cuts[l] > 0, Delay: in.delays[l], Jitter: in.delays[l] / 2})
	}
}

// flap cuts and restores random links until the fault is healed.
func (in *injector) flap(ctx context.Context, f Fault) (heal func()) {
	rng := in.plan.rng("flap", int(f.At))
	ctx, cancel := context.WithCancel(ctx)
	var flapping sync.WaitGroup
	for range 3 {
		turns := make([]link, 200)
		for i := range turns {
			order := rng.Perm(in.plan.maxNodes())
			turns[i] = link{hostID(order[0]), hostID(order[1])}
		}
		pauses := make([]time.Duration, len(turns))
		for i := range pauses {
			pauses[i] = time.Duration(50+rng.IntN(800)) * time.Millisecond
		}
		flapping.Go(func() {
			for i, l := range turns {
				restore := in.cutLinks([]link{l})
				over := sleep(ctx, pauses[i])
				restore()
				if over != nil {
					return
				}
			}
		})
	}
	return func() {
		cancel()
		flapping.Wait()
	}
}

// hadFaultDuring reports whether any fault was active in the interval. StalledRangeDrop and Clone do
// not count: they last for much of a run and must hinder no request.
func (in *injector) hadFaultDuring(from, until time.Time) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, s := range in.faultSpans {
		if s.kind != StalledRangeDrop && s.kind != Clone && s.from.Before(until) && (s.until.IsZero() || from.Before(s.until)) {
			return true
		}
	}
	return false
}

// survivingNodes returns the final members if the topology changed, and otherwise the nodes that still
// have their disks.
func (in *injector) survivingNodes() (out []int) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.members != nil {
		return in.members
	}
	for i := range in.c.members {
		if !in.diskWiped[i] {
			out = append(out, i)
		}
	}
	return out
}
