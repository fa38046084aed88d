package chaos

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/starling-db/starling/internal/workers"
	"github.com/starling-db/starling/test/chaos/seam"
)

// Injected records an injected fault. Times are relative to the start of the workload.
type Injected struct {
	Event
	// The times at which the fault took effect, at which it was removed, and at which all affected
	// nodes accepted requests again. The last is zero if the wait for the nodes timed out.
	Began, Healed, Ready time.Duration
	Note                 string // errors and other anomalies
}

// end returns when the effects of the fault ended.
func (i Injected) end() time.Duration { return max(i.Healed, i.Ready) }

const (
	// readyTimeout is how long a node may take to become ready after a fault.
	readyTimeout = 30 * time.Second
	// pollInterval is the pause between readiness checks.
	pollInterval = 50 * time.Millisecond
	// superviseInterval is how often the injector looks for nodes that exited on their own.
	superviseInterval = 500 * time.Millisecond
)

// injector executes a fault schedule.
type injector struct {
	cluster Cluster
	start   time.Time
	logf    func(format string, args ...any)

	mu       sync.Mutex
	cut      map[Link]int // active faults that cut each link
	down     map[int]int  // active faults that keep each node down
	degraded map[int]int  // other active faults on each node
	injected []Injected

	buckets []uint64 // buckets whose records may be corrupted
}

func newInjector(c Cluster, start time.Time, say func(string, ...any)) *injector {
	return &injector{cluster: c, start: start, logf: say, cut: map[Link]int{}, down: map[int]int{}, degraded: map[int]int{}}
}

func (in *injector) now() time.Duration { return time.Since(in.start) }

// run injects all events and returns once the last is healed. If ctx is canceled, it heals the
// active faults and returns early.
func (in *injector) run(ctx context.Context, events []Event) []Injected {
	var running sync.WaitGroup
	up, stop := context.WithCancel(ctx)
	running.Go(func() { in.supervise(up) })
	var faults sync.WaitGroup
	for _, e := range events {
		if !workers.Sleep(ctx, e.At-in.now()) {
			break
		}
		faults.Go(func() { in.runEvent(ctx, e) })
	}
	faults.Wait()
	stop()
	running.Wait()
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.injected
}

// supervise restarts nodes that exited on their own, as a process supervisor would.
func (in *injector) supervise(ctx context.Context) {
	for workers.Sleep(ctx, superviseInterval) {
		for i := range in.cluster.Size() {
			in.mu.Lock()
			free := in.down[i] == 0 && in.degraded[i] == 0
			in.mu.Unlock()
			if !free || in.cluster.Running(i) {
				continue
			}
			in.logf("%6.1fs  %s exited on its own; restarting it", in.now().Seconds(), nodeName(i))
			if err := in.cluster.Start(i); err != nil {
				in.logf("%6.1fs  start %s: %v", in.now().Seconds(), nodeName(i), err)
			}
		}
	}
}

// runEvent injects one fault, heals it, and waits for the affected nodes to recover.
func (in *injector) runEvent(ctx context.Context, e Event) {
	if corrupting[e.Kind] {
		if err := in.awaitRepaired(ctx); err != nil {
			in.logf("%6.1fs  skipped: %v%s", in.now().Seconds(), e, errSuffix(err))
			return
		}
	}
	did := Injected{Event: e}
	in.countActive(e, 1)
	err := in.inject(e)
	did.Began = in.now()
	in.logf("%6.1fs  + %v, for %.1fs%s", did.Began.Seconds(), e, e.For.Seconds(), errSuffix(err))
	workers.Sleep(ctx, e.For)
	stopped := in.checkExited(e)
	healed := in.heal(e)
	did.Healed = in.now()
	in.countActive(e, -1)
	late := in.await(e.Nodes)
	if late == nil {
		did.Ready = in.now()
	}
	did.Note = strings.TrimPrefix(errSuffix(errors.Join(err, stopped, healed, late)), ": ")
	in.logf("%6.1fs  - %v healed after %.1fs, recovered after %.1fs%s", in.now().Seconds(), e, (did.Healed - did.Began).Seconds(),
		(did.end() - did.Began).Seconds(), errSuffix(errors.Join(stopped, healed, late)))
	in.mu.Lock()
	in.injected = append(in.injected, did)
	in.mu.Unlock()
}

func errSuffix(err error) string {
	if err == nil {
		return ""
	}
	return ": " + strings.ReplaceAll(err.Error(), "\n", "; ")
}

// countActive adjusts the number of active faults on the nodes of e.
func (in *injector) countActive(e Event, by int) {
	in.mu.Lock()
	defer in.mu.Unlock()
	to := in.degraded
	if e.stops() {
		to = in.down
	}
	for _, n := range e.Nodes {
		to[n] += by
	}
}

func (in *injector) inject(e Event) error {
	switch e.Kind {
	case Kill, RestartAll:
		return in.each(e.Nodes, in.cluster.Kill)
	case Pause:
		return in.each(e.Nodes, in.cluster.Pause)
	case Cut, OneWay:
		return in.updateLinks(e.Links, 1)
	case Unplug:
		return in.each(e.Nodes, func(i int) error { return in.cluster.SetPlugged(i, false) })
	case SyncError:
		return in.setDisks(e.Nodes, seam.Disk{FailSync: true})
	case SyncDelay:
		return in.setDisks(e.Nodes, seam.Disk{SlowSync: e.Delay})
	case DiskFull:
		return in.setDisks(e.Nodes, seam.Disk{Full: true, FreeBytes: e.FreeBytes})
	case DiskRollback, BitRot:
		return in.corrupt(e)
	}
	return fmt.Errorf("no such fault: %q", e.Kind)
}

// heal removes a fault and restarts any node that the fault stopped.
func (in *injector) heal(e Event) error {
	switch e.Kind {
	case Kill, RestartAll, BitRot:
		return in.each(e.Nodes, in.startUnlessDown(e))
	case DiskRollback:
		return errors.Join(in.rollBack(e), in.each(e.Nodes, in.startUnlessDown(e)))
	case Pause:
		return in.each(e.Nodes, in.cluster.Resume)
	case Cut, OneWay:
		return in.updateLinks(e.Links, -1)
	case Unplug:
		return in.each(e.Nodes, func(i int) error { return in.cluster.SetPlugged(i, true) })
	default:
		return errors.Join(in.setDisks(e.Nodes, seam.Disk{}), in.each(e.Nodes, in.startUnlessDown(e)))
	}
}

// startUnlessDown returns a function that starts a node, unless another fault keeps the node down.
// In that case, healing the other fault starts it.
func (in *injector) startUnlessDown(e Event) func(int) error {
	mine := 0
	if e.stops() {
		mine = 1
	}
	return func(i int) error {
		in.mu.Lock()
		held := in.down[i] > mine
		in.mu.Unlock()
		if held {
			return nil
		}
		return in.cluster.Start(i)
	}
}

// each calls do for all nodes concurrently.
func (in *injector) each(nodes []int, do func(int) error) error {
	errs := make([]error, len(nodes))
	var running sync.WaitGroup
	for k, i := range nodes {
		running.Go(func() {
			if err := do(i); err != nil {
				errs[k] = fmt.Errorf("%s: %w", nodeName(i), err)
			}
		})
	}
	running.Wait()
	return errors.Join(errs...)
}

func (in *injector) setDisks(nodes []int, d seam.Disk) error {
	return in.each(nodes, func(i int) error { return in.cluster.SetDisk(i, d) })
}

// updateLinks adjusts the reference counts of cut links and applies the result. It holds the lock
// while doing so, so that concurrent updates are not reordered.
func (in *injector) updateLinks(links []Link, by int) error {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, l := range links {
		in.cut[l] += by
	}
	maps.DeleteFunc(in.cut, func(_ Link, n int) bool { return n == 0 })
	cut := make(map[Link]bool)
	for l := range in.cut {
		cut[l] = true
	}
	return in.cluster.SetLinks(cut)
}

// checkExited returns an error that names the nodes that exited because of a disk fault.
func (in *injector) checkExited(e Event) error {
	if e.Kind != SyncError && e.Kind != SyncDelay && e.Kind != DiskFull {
		return nil
	}
	var errs []error
	for _, i := range e.Nodes {
		if !in.cluster.Running(i) {
			errs = append(errs, fmt.Errorf("%s exited on its own", nodeName(i)))
		}
	}
	return errors.Join(errs...)
}

// await waits until the nodes accept requests. It skips nodes that another fault now affects.
func (in *injector) await(nodes []int) error {
	return in.each(nodes, func(i int) error {
		ctx, cancel := context.WithTimeout(context.Background(), readyTimeout)
		defer cancel()
		for {
			in.mu.Lock()
			other := in.down[i]+in.degraded[i] > 0
			in.mu.Unlock()
			err := in.cluster.Ready(ctx, i)
			if err == nil || other {
				return nil
			}
			if !workers.Sleep(ctx, pollInterval) {
				return fmt.Errorf("not ready %v later: %w", readyTimeout, err)
			}
		}
	})
}
