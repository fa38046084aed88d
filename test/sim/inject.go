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

	mu        sync.Mutex
	cuts      map[link]int // number of active faults that cut each link
	delays    map[link]time.Duration
	down      map[int]bool // held down by a fault
	gone      map[int]bool // disk permanently lost
	spans     []span       // when each fault was active
	images    map[int]image
	corrupted map[string]bool // items corrupted on some node
	placement *placement

	crashes, disksLost int
	missed             int // faults that had no target
	stopped            int // nodes that stopped on their own
	moves, departed    int // topology changes started; nodes that left and stopped
	// joined holds every node ID seen in a stable ring. members holds the indexes of the final
	// members, and is nil until the ring has stabilized.
	joined  map[ring.NodeID]bool
	members []int
}

// span is the interval in which a fault was active. until is zero while it is active.
type span struct {
	kind        FaultKind
	from, until time.Time
}

func newInjector(c *cluster, p *Plan, t *trace, holds *placement) *injector {
	return &injector{
		c: c, plan: p, trace: t, corrupted: map[string]bool{}, placement: holds,
		joined: map[ring.NodeID]bool{},
		cuts:   map[link]int{}, delays: map[link]time.Duration{}, down: map[int]bool{}, gone: map[int]bool{},
		images: map[int]image{},
	}
}

// run injects all faults and returns when the last has ended. Meanwhile it restarts nodes that stop
// on their own.
func (in *injector) run(ctx context.Context) {
	var faults, keeping sync.WaitGroup
	over, cancel := context.WithCancel(ctx)
	keeping.Go(func() { in.superviseLoop(over) })
	for _, f := range in.plan.Faults {
		if f.Kind == DiskReverted {
			faults.Go(func() {
				if sleep(ctx, f.imageAt()) == nil {
					in.takeImage(f.Nodes[0])
				}
			})
		}
		faults.Go(func() {
			if sleep(ctx, f.At) == nil {
				in.do(ctx, f)
			}
		})
	}
	faults.Wait()
	cancel()
	keeping.Wait()
}

func (in *injector) takeImage(i int) {
	m := in.c.members[i]
	m.mu.Lock()
	of := m.id
	m.mu.Unlock()
	taken := image{of, m.disk.image(0)}
	in.mu.Lock()
	defer in.mu.Unlock()
	in.images[i] = taken
	in.trace.add(hostID(i), "an image is taken of the disk")
}

// image is a disk snapshot and the ID of the node it was taken from.
type image struct {
	nodeID ring.NodeID
	fs     *vfs.MemFS
}

// afterCrash is the downtime after a fault that ends in a crash.
const afterCrash = time.Second

// do injects a fault, waits for its duration and heals it.
func (in *injector) do(ctx context.Context, f Fault) {
	in.trace.add(clients, "fault: %v", f)
	in.mu.Lock()
	at := len(in.spans)
	in.spans = append(in.spans, span{kind: f.Kind, from: time.Now()})
	in.mu.Unlock()
	heal := in.begin(ctx, f)
	_ = sleep(ctx, f.For) // on cancellation, heal early
	if heal != nil && f.Crash {
		back := in.holdDown(f.Nodes, func(i int) bool { in.crash(i, f.Keep); return true })
		heal()
		_ = sleep(ctx, afterCrash)
		if back != nil {
			back()
		}
	} else if heal != nil {
		heal()
	} else {
		in.mu.Lock()
		in.missed++
		in.mu.Unlock()
	}
	in.mu.Lock()
	in.spans[at].until = time.Now()
	in.mu.Unlock()
	in.trace.add(clients, "over: %v", f.Kind)
}

// begin injects a fault and returns a function that heals it, or nil if it had no target.
func (in *injector) begin(ctx context.Context, f Fault) (heal func()) {
	n := in.plan.maxNodes()
	switch f.Kind {
	case Isolate:
		return in.cut(between(f.Nodes[:1], others(n, f.Nodes[:1])))
	case Minority:
		return in.cut(between(f.Nodes, others(n, f.Nodes)))
	case Ring:
		var links []link
		for i, a := range f.Nodes {
			for j, b := range f.Nodes {
				if gap := (j - i + n) % n; gap > 1 && gap < n-1 {
					links = append(links, link{hostID(a), hostID(b)})
				}
			}
		}
		return in.cut(links)
	case Bridge:
		half := n / 2
		return in.cut(between(f.Nodes[1:1+half], f.Nodes[1+half:]))
	case OneWay:
		return in.cut([]link{{hostID(f.Nodes[0]), hostID(f.Nodes[1])}})
	case Deaf:
		return in.cut(oneWay(others(n, f.Nodes), f.Nodes))
	case Mute:
		return in.cut(oneWay(f.Nodes, others(n, f.Nodes)))
	case Flap:
		return in.flap(ctx, f)
	case SlowLink:
		return in.slow([]link{{hostID(f.Nodes[0]), hostID(f.Nodes[1])}}, f.Amount)
	case SlowNode:
		return in.slow(append(oneWay(f.Nodes, others(n, f.Nodes)), link{hostID(f.Nodes[0]), clients}), f.Amount)
	case LossyGossip:
		in.c.network.SetLoss(0.4, 0.3)
		return func() { in.c.network.SetLoss(in.plan.GossipLoss, in.plan.GossipDuplicate) }
	case LostReplies:
		return in.cut([]link{{hostID(f.Nodes[0]), clients}})
	case Crash, CrashMany:
		return in.holdDown(f.Nodes, func(i int) bool { in.crash(i, f.Keep); return true })
	case Restart:
		return in.holdDown(f.Nodes, func(i int) bool { return in.stop(i) })
	case Pause:
		i := f.Nodes[0]
		whole := in.cut(append(between(f.Nodes, others(n, f.Nodes)), link{hostID(i), clients},
			link{clients, hostID(i)}))
		in.c.members[i].disk.updateFaults(func(a *diskFaults) { a.stalled = true })
		return func() {
			in.c.members[i].disk.updateFaults(func(a *diskFaults) { a.stalled = false })
			whole()
		}
	case ClockJump:
		clock := in.c.members[f.Nodes[0]].clock
		clock.jump(f.Amount)
		return func() { clock.jump(-f.Amount) }
	case KeptCopies:
		return stall(&in.c.stalls.drops)
	case StalledTransfer:
		return stall(&in.c.stalls.transfers)
	case TreeCorrupted, BitFlip:
		if !in.corrupt(ctx, f) {
			return nil
		}
		return func() {} // the cluster must repair the damage itself
	default:
		return in.beginDisk(f)
	}
}

// beginDisk implements begin for disk faults.
func (in *injector) beginDisk(f Fault) (heal func()) {
	switch f.Kind {
	case SyncError:
		in.updateDiskFaults(f.Nodes, func(a *diskFaults) { a.failSync = 0.5 })
		return func() { in.updateDiskFaults(f.Nodes, func(a *diskFaults) { a.failSync = 0 }) }
	case WriteError:
		in.updateDiskFaults(f.Nodes, func(a *diskFaults) { a.failWrite = 0.2 })
		return func() { in.updateDiskFaults(f.Nodes, func(a *diskFaults) { a.failWrite = 0 }) }
	case SlowDisk:
		in.updateDiskFaults(f.Nodes, func(a *diskFaults) { a.slowSync = f.Amount })
		return func() { in.updateDiskFaults(f.Nodes, func(a *diskFaults) { a.slowSync = 0 }) }
	case DiskFull:
		in.updateDiskFaults(f.Nodes, func(a *diskFaults) { a.full, a.freeBytes = true, f.FreeBytes })
		return func() { in.updateDiskFaults(f.Nodes, func(a *diskFaults) { a.full, a.freeBytes = false, 0 }) }
	case DiskWiped:
		return in.holdDown(f.Nodes, func(i int) bool {
			in.crash(i, 0)
			in.c.members[i].disk.replace(nil)
			in.loseDisk(i, true)
			return true
		})
	case DiskReverted:
		in.mu.Lock()
		image := in.images[f.Nodes[0]]
		in.mu.Unlock()
		if image.fs == nil || image.nodeID != in.c.members[f.Nodes[0]].id { // the node was replaced
			return nil
		}
		return in.holdDown(f.Nodes, func(i int) bool {
			in.crash(i, 0)
			in.c.members[i].disk.replace(image.fs)
			in.loseDisk(i, false)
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

func (in *injector) loseDisk(i int, gone bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.disksLost++
	in.gone[i] = in.gone[i] || gone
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
	in.c.members[i].disk.updateFaults(func(a *diskFaults) { a.stalled, a.slowSync = false, 0 })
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
		if !in.down[i] && !in.c.idle(i) {
			in.down[i] = true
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
			delete(in.down, i)
		}
		in.mu.Unlock()
		for _, i := range held {
			in.tryStart(i)
		}
	}
}

func (in *injector) tryStart(i int) {
	if in.c.running(i) != nil || in.c.idle(i) {
		return
	}
	if err := in.c.start(i); err != nil {
		in.trace.add(hostID(i), "failed to start: %v", err)
	}
}

// superviseLoop periodically restarts nodes that stopped on their own.
func (in *injector) superviseLoop(ctx context.Context) {
	for sleep(ctx, 500*time.Millisecond) == nil {
		in.supervise()
	}
}

func (in *injector) supervise() {
	for i := range in.c.members {
		if why := in.c.reap(i); errors.Is(why, node.ErrDeparted) {
			in.depart(i)
		} else if why != nil {
			in.trace.add(hostID(i), "stopped by itself: %v", why)
			in.mu.Lock()
			in.stopped++
			in.crashes++ // unsynced data was discarded
			in.mu.Unlock()
		}
		in.mu.Lock()
		held := in.down[i]
		in.mu.Unlock()
		if !held {
			in.tryStart(i)
		}
	}
}

func others(n int, but []int) (out []int) {
	for i := range n {
		if !slices.Contains(but, i) {
			out = append(out, i)
		}
	}
	return out
}

// oneWay returns the links from each node in from to each node in to.
func oneWay(from, to []int) (out []link) {
	for _, a := range from {
		for _, b := range to {
			out = append(out, link{hostID(a), hostID(b)})
		}
	}
	return out
}

func between(a, b []int) []link { return append(oneWay(a, b), oneWay(b, a)...) }

// cut cuts links and returns a function that restores them. Cuts are reference counted.
func (in *injector) cut(links []link) (restore func()) {
	in.adjust(links, 1, 0)
	return func() { in.adjust(links, -1, 0) }
}

func (in *injector) slow(links []link, by time.Duration) (restore func()) {
	in.adjust(links, 0, by)
	return func() { in.adjust(links, 0, -by) }
}

func (in *injector) adjust(links []link, cuts int, delay time.Duration) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, l := range links {
		in.cuts[l] += cuts
		in.delays[l] += delay
		in.c.set(l, memnet.LinkState{Cut: in.cuts[l] > 0, Delay: in.delays[l], Jitter: in.delays[l] / 2})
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
				restore := in.cut([]link{l})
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

// faulted reports whether any fault was active in the interval. KeptCopies does not count: it lasts
// for most of a run and hinders no request.
func (in *injector) faulted(from, until time.Time) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, s := range in.spans {
		if s.kind != KeptCopies && s.from.Before(until) && (s.until.IsZero() || from.Before(s.until)) {
			return true
		}
	}
	return false
}

// remaining returns the final members if the topology changed, and otherwise the nodes that still
// have their disks.
func (in *injector) remaining() (out []int) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.members != nil {
		return in.members
	}
	for i := range in.c.members {
		if !in.gone[i] {
			out = append(out, i)
		}
	}
	return out
}
