package chaos

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/test/check"
	"github.com/starling-db/starling/test/check/datatypes"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/lines"
	"github.com/starling-db/starling/test/workload"
)

// Options configure a run.
type Options struct {
	Seed      uint64
	Duration  time.Duration // of the workload, excluding recovery and checking
	Sessions  int           // number of concurrent clients
	ThinkTime time.Duration // mean pause of a session between two operations
	// MinFaultGap and MaxFaultGap bound the time between the starts of two faults.
	MinFaultGap, MaxFaultGap time.Duration
	// CorruptDisks enables disk rollback and record corruption. Writes that only one replica accepted
	// may then be lost, and checks that assume intact disks are skipped.
	CorruptDisks bool
	// Out receives progress messages and the report.
	Out io.Writer
}

// Default option values.
const (
	DefaultSessions    = 48
	DefaultThinkTime   = 10 * time.Millisecond
	DefaultMinFaultGap = 5 * time.Second
	DefaultMaxFaultGap = 10 * time.Second
)

const (
	// startTimeout is how long the cluster may take to become ready initially.
	startTimeout = 90 * time.Second
	// callTimeout limits one client call, and callAttempts limits the calls per operation.
	callTimeout  = 2 * time.Second
	callAttempts = 3
	// numLinearizableSessions is the number of additional clients that use a linearizable bucket.
	numLinearizableSessions = 8
)

// opCounts counts the outcomes of client operations.
type opCounts struct {
	acked, refused, unknown atomic.Int64 // writes
	reads                   atomic.Int64 // successful reads
}

func (t *opCounts) add(op *history.Op) {
	switch {
	case op.Kind == history.Read:
		if op.Outcome == history.Done {
			t.reads.Add(1)
		}
	case op.Outcome == history.Done:
		t.acked.Add(1)
	case op.Outcome == history.Refused:
		t.refused.Add(1)
	default:
		t.unknown.Add(1)
	}
}

// Run injects faults into a newly started cluster while clients run a workload. It returns the
// history and the violations found. An error means that the run could not be completed. Run leaves
// the cluster stopped but does not close it.
func Run(ctx context.Context, c Cluster, o Options) (*history.Run, []history.Violation, error) {
	var logMu sync.Mutex
	logf := func(format string, args ...any) {
		logMu.Lock()
		defer logMu.Unlock()
		_, _ = fmt.Fprintf(o.Out, format+"\n", args...) // best effort
	}
	took, err := awaitAllReady(ctx, c, startTimeout)
	if err != nil {
		return nil, nil, err
	}
	logf("%d nodes are ready after %v", c.Size(), took.Round(time.Millisecond))
	for _, why := range c.UnsupportedFaults() {
		logf("skipped: %s", why)
	}
	kinds := c.SupportedFaults()
	if o.CorruptDisks {
		if _, ok := c.(diskAccessor); !ok {
			return nil, nil, errNoDiskAccess
		}
		kinds = append(kinds, DiskRollback, BitRot)
	}
	events := GenerateSchedule(ScheduleOptions{
		Seed: o.Seed, Duration: o.Duration, Nodes: c.Size(), Kinds: kinds, MinGap: o.MinFaultGap, MaxGap: o.MaxFaultGap,
	})
	logf("seed %d: %d faults in %v of load", o.Seed, len(events), o.Duration)

	types, err := datatypes.Open(ctx, datatypes.Options{
		Addrs: c.ClientAddrs(), Seed: o.Seed, ThinkTime: 5 * max(o.ThinkTime, time.Millisecond),
		Dial: dialTCP,
	})
	if err != nil {
		return nil, nil, err
	}
	defer types.Close()
	txns, err := openTransactions(ctx, c, o)
	if err != nil {
		return nil, nil, err
	}
	defer txns.close()
	var t opCounts
	l, err := workload.Start(ctx, c.ClientAddrs(), workload.Options{
		Sessions: o.Sessions, Profiles: workloadProfiles, ThinkTime: o.ThinkTime, Seed: o.Seed, Timeout: callTimeout,
		MaxAttempts: callAttempts, OnOpEnd: t.add,
		FirstAttempt: client.WithAttempt(client.FirstAttempt), RetryAttempt: client.WithAttempt(client.RetryAttempt),
		IsStale: func(r *client.Result) bool { return r.Stale },
	})
	if err != nil {
		return nil, nil, err
	}
	linearizable, err := lines.Start(ctx, c.ClientAddrs(), lines.Options{
		Sessions: numLinearizableSessions, First: o.Sessions, ThinkTime: 5 * o.ThinkTime, Seed: o.Seed,
		Timeout: callTimeout, MaxAttempts: callAttempts, Recorder: l.Recorder(), OnOpEnd: t.add,
	})
	if err != nil {
		_ = l.Finish()
		return nil, nil, err
	}
	var violations []history.Violation
	finish := func() []history.Op {
		violations = linearizable.Finish()
		return l.Finish()
	}
	in := newInjector(c, l.StartTime, func(format string, args ...any) {
		logf(format+"  [%d writes acknowledged]", append(args, t.acked.Load())...)
	})
	if o.CorruptDisks {
		if in.buckets, err = bucketIDs(ctx, c); err != nil {
			_ = finish()
			return nil, nil, err
		}
	}
	stopTopologyChanges, err := startTopologyChanges(ctx, c, o, l.StartTime, logf)
	if err != nil {
		_ = finish()
		return nil, nil, err
	}
	loadCtx, stopLoads := context.WithCancel(ctx)
	var loads sync.WaitGroup
	loads.Go(func() { types.Run(loadCtx) })
	var stepKills int
	loads.Go(func() { stepKills = txns.run(loadCtx, in) })
	faults := in.run(ctx, events)
	workers.Sleep(ctx, o.Duration-time.Since(l.StartTime))
	stopLoads()
	loads.Wait()
	run := &history.Run{Buckets: workload.Buckets(), Ops: finish(), Crashes: stepKills}
	run.Buckets[lines.Bucket] = history.Bucket{Policy: history.Linear, N: workload.Replicas}
	stopTopologyChanges(run)
	if ctx.Err() != nil {
		return nil, nil, ctx.Err()
	}
	for _, f := range faults {
		if f.stopsNodes() {
			run.Crashes += len(f.Nodes)
		}
		if corruptingFaults[f.Kind] {
			run.DisksLost = 1 // at most one at a time
		}
	}
	markFaulted(run.Ops, faults)
	logf("workload finished: %d writes acknowledged, %d refused, %d unknown; %d reads", t.acked.Load(), t.refused.Load(),
		t.unknown.Load(), t.reads.Load())
	held, written := linearizable.LeaseStats()
	logf("the lease was held %d times, for %d writes", held, written)
	more, err := collectFinalState(ctx, c, run, types, txns, logf)
	if err != nil {
		return run, nil, err
	}
	violations = append(violations, more...)
	logf("checking %d operations on %d items", len(run.Ops), len(run.Finals))
	start := time.Now()
	violations = append(violations, check.All(run)...)
	logf("checked within %v", time.Since(start).Round(time.Millisecond))
	return run, violations, writeReport(o.Out, run.Ops, faults)
}

// changesTopology reports whether the run includes topology changes. Runs that corrupt disks do
// not: only one replica may be bad at a time, and a rebalance would make other replicas depend on
// it.
func (o Options) changesTopology() bool { return !o.CorruptDisks }

// startTopologyChanges starts making topology changes, if the run includes them. stop ends them and
// records the owner changes in a history. began is time 0 of that history.
func startTopologyChanges(
	ctx context.Context, c Cluster, o Options, began time.Time, logf func(string, ...any),
) (stop func(*history.Run), err error) {
	if !o.changesTopology() {
		return func(*history.Run) {}, nil
	}
	cl, err := client.Open(ctx, c.ClientAddrs())
	if err != nil {
		return nil, err
	}
	watcher, err := newRingWatcher(c.ClientAddrs()[0], began)
	if err != nil {
		return nil, errors.Join(err, cl.Close())
	}
	ctx, cancel := context.WithCancel(ctx)
	op := &topologyChanger{cl: cl, nodes: c.Size(), rng: rand.New(rand.NewPCG(o.Seed, 2))}
	var wg sync.WaitGroup
	wg.Go(func() { op.run(ctx) })
	wg.Go(func() { watcher.run(ctx) })
	return func(run *history.Run) {
		cancel()
		wg.Wait()
		_ = cl.Close() // never fails
		_ = watcher.conn.Close()
		run.OwnerChanges = watcher.ownerChanges(run)
		logf("%d topology changes were started and %d were aborted", op.numStarted, op.numAborted)
		exempt, all := countExemptReads(run)
		logf("%d of %d strict reads were below the default R while their item changed owners", exempt, all)
	}, nil
}

// collectFinalState waits for the cluster to recover, reads every item back, and stops the cluster.
func collectFinalState(
	ctx context.Context, c Cluster, run *history.Run, types *datatypes.Workload, txns *transactionLoad,
	logf func(string, ...any),
) (violations []history.Violation, err error) {
	addViolation := func(checker string, err error) {
		violations = append(violations, history.Violation{Checker: checker, Op: -1, Message: err.Error()})
	}
	took, err := awaitAllReady(ctx, c, drainTimeout)
	if err != nil {
		addViolation("ready", err)
	}
	logf("all nodes accept requests %v after the workload", took.Round(time.Millisecond))
	cl, err := client.Open(ctx, c.ClientAddrs())
	if err != nil {
		return violations, err
	}
	defer func() { _ = cl.Close() }() // never fails
	if took, err = awaitStableRing(ctx, cl, drainTimeout); err != nil {
		addViolation("ring", err)
	}
	logf("the ring stabilized %v later", took.Round(time.Millisecond))
	if took, err = workload.WaitForHandoff(ctx, cl, drainTimeout); err != nil {
		addViolation("hints", err)
	}
	logf("hints were drained %v later (limit %v)", took.Round(time.Millisecond), drainTimeout)
	start := time.Now()
	if run.Finals, err = readFinalStates(ctx, cl, run.Ops); err != nil {
		addViolation("readable", err)
	}
	logf("read %d items from all their owners within %v", len(run.Finals), time.Since(start).Round(time.Millisecond))
	diskLosses := slices.Repeat([]time.Time{time.Now()}, run.DisksLost) // their times are not recorded
	typeViolations, acknowledged := types.Check(ctx, diskLosses)
	violations = append(violations, typeViolations...)
	logf("checked %d acknowledged writes to counters and sets", acknowledged)
	violations = append(violations, txns.check(ctx, logf)...)
	r, err := finishRepairs(ctx, cl, run)
	if err != nil {
		addViolation("readable", err)
	}
	if r != nil {
		start := time.Now()
		if err := awaitConvergence(ctx, cl); err != nil {
			addViolation("alike", err)
		}
		if err := rereadLinearizable(ctx, cl, run); err != nil {
			addViolation("readable", err)
		}
		logf("all replicas were compared within %v", time.Since(start).Round(time.Millisecond))
	}
	if err := c.Terminate(stopTimeout); err != nil {
		addViolation("stop", err)
	} else if r != nil {
		if err := inspectDisks(c, r, run); err != nil {
			addViolation("disks", err)
		}
	}
	for _, fault := range c.UnexpectedExits() {
		addViolation("process", errors.New(fault))
	}
	return violations, ctx.Err()
}

// finishRepairs prepares the replicas for comparison and returns the ring. If a coordinator was
// killed after reaching its quorum, the remaining owners depend on read repair. The final reads
// triggered it but return before it completes, so finishRepairs reads every item again.
func finishRepairs(ctx context.Context, cl *client.Client, run *history.Run) (*client.Ring, error) {
	workers.Sleep(ctx, minRepairAge)
	if _, err := readFinalStates(ctx, cl, run.Ops); err != nil {
		return nil, err
	}
	if _, err := workload.WaitForHandoff(ctx, cl, drainTimeout); err != nil {
		return nil, err
	}
	return cl.Ring(ctx)
}

// readFinalStates reads all items, using a quorum for the linearizable bucket. It does not set
// PurgedBefore, whose exact value comes from the disks.
func readFinalStates(ctx context.Context, cl *client.Client, ops []history.Op) ([]history.FinalState, error) {
	var linearizable, others history.Run
	linearizable.Ops, others.Ops = lines.SplitOpsByBucket(ops)
	// WithExplain routes the reads through a coordinator, which queries and repairs all owners. A
	// client-coordinated read would contact only a majority.
	err := errors.Join(workload.ReadFinalStates(ctx, cl, &others),
		workload.ReadFinalStates(ctx, cl, &linearizable, client.R(client.Quorum), client.WithExplain()))
	return append(others.Finals, linearizable.Finals...), err
}

// maxPrintedViolations limits the number of violations printed.
const maxPrintedViolations = 20

// PrintVerdict prints the violations and reports whether there were none.
func PrintVerdict(w io.Writer, violations []history.Violation) (passed bool, err error) {
	for i, v := range violations {
		if i == maxPrintedViolations {
			_, err = fmt.Fprintf(w, "and %d more\n", len(violations)-maxPrintedViolations)
			break
		}
		if _, err = fmt.Fprintln(w, v); err != nil {
			return false, err
		}
	}
	if len(violations) > 0 {
		_, werr := fmt.Fprintf(w, "FAIL: %d violations\n", len(violations))
		return false, errors.Join(err, werr)
	}
	_, err = fmt.Fprintln(w, "PASS: no guarantee was violated")
	return true, err
}
