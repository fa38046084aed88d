package chaos

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/test/chaos/seam"
)

// InjectedFault records an injected fault. Times are relative to the start of the workload.
type InjectedFault struct {
	Event
	// The times at which the fault took effect, at which it was removed, and at which all affected
	// nodes accepted requests again. The last is zero if the wait for the nodes timed out.
	BeganAt, HealedAt, ReadyAt time.Duration
	Note                       string // errors and other anomalies
}

// end returns when the effects of the fault ended.
func (i InjectedFault) end() time.Duration { return max(i.HealedAt, i.ReadyAt) }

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

	mu               sync.Mutex
	linkFaultCounts  map[Link]int // active faults that cut each link
	downFaultCounts  map[int]int  // active faults that keep each node down
	otherFaultCounts map[int]int  // other active faults on each node
	injected         []InjectedFault

	buckets []uint64 // buckets whose records may be corrupted
}

func newInjector(c Cluster, start time.Time, logf func(string, ...any)) *injector {
	return &injector{
		cluster: c, start: start, logf: logf, linkFaultCounts: map[Link]int{},
		downFaultCounts: map[int]int{}, otherFaultCounts: map[int]int{},
	}
}

func (in *injector) elapsed() time.Duration { return time.Since(in.start) }

// run injects all events and returns once the last is healed. If ctx is canceled, it heals the
// active faults and returns early.
func (in *injector) run(ctx context.Context, events []Event) []InjectedFault {
	var running sync.WaitGroup
	up, stop := context.WithCancel(ctx)
	running.Go(func() { in.supervise(up) })
	var faults sync.WaitGroup
	for _, e := range events {
		if !workers.Sleep(ctx, e.At-in.elapsed()) {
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
			free := in.downFaultCounts[i] == 0 && in.otherFaultCounts[i] == 0
			in.mu.Unlock()
			if !free || in.cluster.Running(i) {
				continue
			}
			in.logf("%6.1fs  %s exited on its own; restarting it", in.elapsed().Seconds(), nodeName(i))
			if err := in.cluster.Start(i); err != nil {
				in.logf("%6.1fs  start %s: %v", in.elapsed().Seconds(), nodeName(i), err)
			}
		}
	}
}

// runEvent injects one fault, heals it, and waits for the affected nodes to recover.
func (in *injector) runEvent(ctx context.Context, e Event) {
	if corruptingFaults[e.Kind] {
		if err := in.awaitRepaired(ctx); err != nil {
			in.logf("%6.1fs  skipped: %v%s", in.elapsed().Seconds(), e, errSuffix(err))
			return
		}
	}
	fault := InjectedFault{Event: e}
	in.adjustFaultCounts(e, 1)
	err := in.inject(e)
	fault.BeganAt = in.elapsed()
	in.logf("%6.1fs  + %v, for %.1fs%s", fault.BeganAt.Seconds(), e, e.Duration.Seconds(), errSuffix(err))
	workers.Sleep(ctx, e.Duration)
	exitErr := in.checkExited(e)
	healErr := in.heal(e)
	fault.HealedAt = in.elapsed()
	in.adjustFaultCounts(e, -1)
	readyErr := in.awaitReady(e.Nodes)
	if readyErr == nil {
		fault.ReadyAt = in.elapsed()
	}
	fault.Note = strings.TrimPrefix(errSuffix(errors.Join(err, exitErr, healErr, readyErr)), ": ")
	in.logf("%6.1fs  - %v healed after %.1fs, recovered after %.1fs%s",
		in.elapsed().Seconds(), e, (fault.HealedAt - fault.BeganAt).Seconds(),
		(fault.end() - fault.BeganAt).Seconds(), errSuffix(errors.Join(exitErr, healErr, readyErr)))
	in.mu.Lock()
	in.injected = append(in.injected, fault)
	in.mu.Unlock()
}

func errSuffix(err error) string {
	if err == nil {
		return ""
	}
	return ": " + strings.ReplaceAll(err.Error(), "\n", "; ")
}

// adjustFaultCounts adjusts the number of active faults on the nodes of e.
func (in *injector) adjustFaultCounts(e Event, delta int) {
	in.mu.Lock()
	defer in.mu.Unlock()
	to := in.otherFaultCounts
	if e.stopsNodes() {
		to = in.downFaultCounts
	}
	for _, n := range e.Nodes {
		to[n] += delta
	}
}

func (in *injector) inject(e Event) error {
	switch e.Kind {
	case Kill, RestartAll:
		return in.forEachNode(e.Nodes, in.cluster.Kill)
	case Pause:
		return in.forEachNode(e.Nodes, in.cluster.Pause)
	case NetworkPartition, OneWayPartition:
		return in.updateLinks(e.Links, 1)
	case Disconnect:
		return in.forEachNode(e.Nodes, func(i int) error { return in.cluster.SetConnected(i, false) })
	case SyncError:
		return in.setDisks(e.Nodes, seam.DiskFaults{FailSync: true})
	case SyncDelay:
		return in.setDisks(e.Nodes, seam.DiskFaults{SyncDelay: e.FsyncDelay})
	case DiskFull:
		return in.setDisks(e.Nodes, seam.DiskFaults{Full: true, FreeBytes: e.FreeBytes})
	case DiskRollback, BitRot:
		return in.corrupt(e)
	}
	return fmt.Errorf("no such fault: %q", e.Kind)
}

// heal removes a fault and restarts any node that the fault stopped.
func (in *injector) heal(e Event) error {
	switch e.Kind {
	case Kill, RestartAll, BitRot:
		return in.forEachNode(e.Nodes, in.startUnlessDown(e))
	case DiskRollback:
		return errors.Join(in.rollBackDisks(e), in.forEachNode(e.Nodes, in.startUnlessDown(e)))
	case Pause:
		return in.forEachNode(e.Nodes, in.cluster.Resume)
	case NetworkPartition, OneWayPartition:
		return in.updateLinks(e.Links, -1)
	case Disconnect:
		return in.forEachNode(e.Nodes, func(i int) error { return in.cluster.SetConnected(i, true) })
	default:
		return errors.Join(in.setDisks(e.Nodes, seam.DiskFaults{}), in.forEachNode(e.Nodes, in.startUnlessDown(e)))
	}
}

// startUnlessDown returns a function that starts a node, unless another fault keeps the node down.
// In that case, healing the other fault starts it.
func (in *injector) startUnlessDown(e Event) func(int) error {
	mine := 0
	if e.stopsNodes() {
		mine = 1
	}
	return func(i int) error {
		in.mu.Lock()
		held := in.downFaultCounts[i] > mine
		in.mu.Unlock()
		if held {
			return nil
		}
		return in.cluster.Start(i)
	}
}

// forEachNode calls do for all nodes concurrently.
func (in *injector) forEachNode(nodes []int, do func(int) error) error {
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

func (in *injector) setDisks(nodes []int, d seam.DiskFaults) error {
	return in.forEachNode(nodes, func(i int) error { return in.cluster.SetDiskFaults(i, d) })
}

// updateLinks adjusts the reference counts of cut links and applies the result. It holds the lock
// while doing so, so that concurrent updates are not reordered.
func (in *injector) updateLinks(links []Link, delta int) error {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, l := range links {
		in.linkFaultCounts[l] += delta
	}
	maps.DeleteFunc(in.linkFaultCounts, func(_ Link, n int) bool { return n == 0 })
	cut := make(map[Link]bool)
	for l := range in.linkFaultCounts {
		cut[l] = true
	}
	return in.cluster.SetBlockedLinks(cut)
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

// awaitReady waits until the nodes accept requests. It skips nodes that another fault now affects.
func (in *injector) awaitReady(nodes []int) error {
	return in.forEachNode(nodes, func(i int) error {
		ctx, cancel := context.WithTimeout(context.Background(), readyTimeout)
		defer cancel()
		for {
			in.mu.Lock()
			other := in.downFaultCounts[i]+in.otherFaultCounts[i] > 0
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
