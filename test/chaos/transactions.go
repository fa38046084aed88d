package chaos

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/node/transaction"
	"github.com/starling-db/starling/test/check/transactions"
	"github.com/starling-db/starling/test/history"
)

const (
	// A run of at least fullCoverageDuration must kill a node after every step of a transaction, and
	// commit one transaction per second. It also waits for the recovery of transaction records,
	// which takes up to a minute.
	fullCoverageDuration = 2 * time.Minute
	// maxStepKills and minStepKillGap limit how often a run kills a node after a transaction step.
	maxStepKills   = 40
	minStepKillGap = 2 * time.Second
	// txnStepTimeout is how long a node may take to reach a step before another node is chosen.
	txnStepTimeout = 2 * time.Second
	// finalRepairTimeout is how long the final anti-entropy is retried.
	finalRepairTimeout = time.Minute
	// indexCheckTimeout is how long the index check is retried, because it can race with a late repair.
	indexCheckTimeout = 3 * time.Second
)

// instrumentedCluster is a cluster whose nodes can be inspected, and killed after a transaction step.
type instrumentedCluster interface {
	Cluster
	// KillAfter makes a node kill itself after a step, and waits until it has or until ctx ends.
	KillAfter(ctx context.Context, i int, step transaction.ProtocolStep) (killed bool, err error)
	// Inspect scans the store of a running node.
	Inspect(ctx context.Context, i int) (transactions.Inspection, error)
}

// transactionLoad is the transaction workload of a run, with its coordinator kills. A nil
// transactionLoad does nothing.
type transactionLoad struct {
	*transactions.Workload
	cluster instrumentedCluster
	opts    Options
	// kills counts the kills, which cycle through the steps.
	kills      int
	violations []history.Violation
}

func dialTCP(ctx context.Context, addr string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", addr)
}

// openTransactions returns nil unless the cluster is instrumented. It commits one transaction,
// because the faults of a short run may prevent all others.
func openTransactions(ctx context.Context, cluster Cluster, o Options) (*transactionLoad, error) {
	c, ok := cluster.(instrumentedCluster)
	if !ok {
		return nil, nil
	}
	w, err := transactions.Open(ctx, transactions.Options{
		Addrs: c.ClientAddrs(), Dial: dialTCP, Seed: o.Seed,
		ThinkTime: 60 * time.Millisecond, GroupRotationInterval: 20 * time.Second,
	})
	if err != nil {
		return nil, err
	}
	if err := w.CommitFirstTransfer(ctx); err != nil {
		w.Close()
		return nil, fmt.Errorf("commit a transaction before the faults: %w", err)
	}
	return &transactionLoad{Workload: w, cluster: c, opts: o}, nil
}

func (l *transactionLoad) close() {
	if l != nil {
		l.Close()
	}
}

// run executes the workload and kills transaction coordinators until ctx ends. It returns the number
// of kills. It kills none if disk corruption is enabled, which needs exclusive control of a process.
func (l *transactionLoad) run(ctx context.Context, in *injector) (kills int) {
	if l == nil {
		return 0
	}
	var running sync.WaitGroup
	running.Go(func() { l.Run(ctx) })
	if !l.opts.CorruptDisks {
		l.killCoordinators(ctx, in)
	}
	running.Wait()
	return l.kills
}

func (l *transactionLoad) addViolation(format string, args ...any) {
	l.violations = append(l.violations,
		history.Violation{Checker: "transactions", Op: -1, Message: fmt.Sprintf(format, args...)})
}

// killCoordinators kills and restarts nodes after each step in turn, until ctx ends.
func (l *transactionLoad) killCoordinators(ctx context.Context, in *injector) {
	rng, gap := rand.New(rand.NewPCG(l.opts.Seed, 3)), max(l.opts.Duration/maxStepKills, minStepKillGap)
	for pause := gap; workers.Sleep(ctx, pause); {
		i, step := rng.IntN(l.cluster.Size()), transactions.Steps[l.kills%len(transactions.Steps)]
		stepCtx, cancel := context.WithTimeout(ctx, txnStepTimeout)
		killed, err := l.cluster.KillAfter(stepCtx, i, step)
		cancel()
		if err != nil {
			l.addViolation("kill %s after step %s: %v", nodeName(i), step, err)
			return
		}
		if pause = pollInterval; killed {
			l.kills, pause = l.kills+1, gap
			in.logf("%6.1fs  kill -9 %s after transaction step %s%s", in.elapsed().Seconds(), nodeName(i), step,
				errSuffix(in.startUnlessDown(Event{})(i)))
		}
	}
	if l.opts.Duration >= fullCoverageDuration && l.kills < len(transactions.Steps) {
		l.addViolation("no node was killed after step %s", transactions.Steps[l.kills])
	}
}

// check checks coverage, recovery, the history and the indexes. The cluster must be healthy.
func (l *transactionLoad) check(ctx context.Context, logf func(string, ...any)) []history.Violation {
	if l == nil {
		return nil
	}
	stats, want := l.Stats(), 1
	if l.opts.Duration >= fullCoverageDuration {
		want = int(l.opts.Duration.Seconds())
	}
	if stats.Committed < want {
		l.addViolation("%d transactions committed, want at least %d", stats.Committed, want)
	}
	start := time.Now()
	l.awaitRecovery(ctx)
	logf("waited %v for the recovery of abandoned transactions", time.Since(start).Round(time.Millisecond))
	start = time.Now()
	l.violations = append(l.violations, l.Check(ctx)...)
	logf("checked transactions within %v: %+v, %d coordinators killed",
		time.Since(start).Round(time.Millisecond), stats, l.kills)
	if err := retryFor(ctx, finalRepairTimeout, l.repair); err != nil {
		l.addViolation("run anti-entropy: %v", err)
	}
	var numEntries int
	err := retryFor(ctx, indexCheckTimeout, func(ctx context.Context) (err error) {
		numEntries, err = l.verifyIndexes(ctx)
		return err
	})
	if err != nil {
		l.addViolation("%v", err)
	} else if numEntries == 0 && l.opts.Duration >= fullCoverageDuration {
		l.addViolation("no index entry was checked")
	}
	logf("recomputed %d index entries", numEntries)
	return l.violations
}

// verifyIndexes compares every node's indexes with its records, and returns the number of entries.
func (l *transactionLoad) verifyIndexes(ctx context.Context) (numEntries int, _ error) {
	for i := range l.cluster.Size() {
		in, err := l.cluster.Inspect(ctx, i)
		if err != nil {
			return 0, fmt.Errorf("inspect %s: %w", nodeName(i), err)
		}
		if in.IndexError != "" {
			return 0, fmt.Errorf("%s: %s", nodeName(i), in.IndexError)
		}
		numEntries += in.IndexEntries
	}
	return numEntries, nil
}

// retryFor calls f once per second until it succeeds or the timeout has passed.
func retryFor(ctx context.Context, timeout time.Duration, f func(context.Context) error) error {
	deadline := time.Now().Add(timeout)
	err := f(ctx)
	for err != nil && time.Now().Before(deadline) && workers.Sleep(ctx, time.Second) {
		err = f(ctx)
	}
	return err
}

func (l *transactionLoad) awaitRecovery(ctx context.Context) {
	if l.checkRecovered(ctx) == nil {
		return
	}
	var repairErr error
	err := retryFor(ctx, transactions.RecoveryTimeout, func(ctx context.Context) error {
		repairErr = l.repair(ctx)
		return l.checkRecovered(ctx)
	})
	if err != nil {
		l.addViolation("%v after the faults: %v (anti-entropy error: %v)", transactions.RecoveryTimeout, err, repairErr)
	}
}

func (l *transactionLoad) checkRecovered(ctx context.Context) error {
	for i := range l.cluster.Size() {
		switch in, err := l.cluster.Inspect(ctx, i); {
		case err != nil:
			return fmt.Errorf("inspect %s: %w", nodeName(i), err)
		case len(in.Locks) > 0, len(in.Records) > 0 && l.opts.Duration >= fullCoverageDuration:
			return fmt.Errorf("%s has unfinished transactions: %q", nodeName(i), append(in.Locks, in.Records...))
		}
	}
	return nil
}

// repair runs anti-entropy on the buckets of the transactions. Final reads make the replicas of other
// buckets converge, but clients cannot read transaction records.
func (l *transactionLoad) repair(ctx context.Context) error {
	in, err := l.cluster.Inspect(ctx, 0)
	if err != nil {
		return err
	}
	return l.Repair(ctx, in)
}
