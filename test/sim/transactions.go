package sim

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/starling-db/starling/node/transaction"
	"github.com/starling-db/starling/test/check/transactions"
	"github.com/starling-db/starling/test/history"
)

// TransactionStats measures the coverage of the transaction workload.
type TransactionStats struct {
	transactions.Stats
	// Crashes counts the coordinator crashes after each step.
	Crashes map[transaction.ProtocolStep]int
	// UncheckedRuns counts the runs that were not checked, because a majority of replicas may have lost
	// data.
	UncheckedRuns int
	// RunsNeedingRecovery counts the runs that ended with locks or unfinished transaction records, which
	// background recovery had to resolve.
	RunsNeedingRecovery int
	// RunsWithPurge counts the runs that purged an item while the clients paused.
	RunsWithPurge int
	// The number of checked restores that contained accounts, the subset of them that had to
	// resolve a pending write, and the number of restores that reported a partial transaction.
	CheckedRestores, RestoresWithLocks, PartialRestores int
	// RestoredHalfApplied counts the restores that had to complete a partly applied transaction.
	RestoredHalfApplied int
}

func (s *TransactionStats) add(o TransactionStats) {
	s.Add(o.Stats)
	if s.Crashes == nil {
		s.Crashes = map[transaction.ProtocolStep]int{}
	}
	for step, n := range o.Crashes {
		s.Crashes[step] += n
	}
	s.UncheckedRuns += o.UncheckedRuns
	s.RunsNeedingRecovery += o.RunsNeedingRecovery
	s.RunsWithPurge += o.RunsWithPurge
	s.CheckedRestores += o.CheckedRestores
	s.RestoresWithLocks += o.RestoresWithLocks
	s.RestoredHalfApplied += o.RestoredHalfApplied
	s.PartialRestores += o.PartialRestores
}

// openTransactions prepares the transaction workload, on a single group of items.
func (r *run) openTransactions() (err error) {
	o := transactions.Options{
		Dial: r.c.dialClient, Seed: r.plan.Seed, Coverage: r.coverage,
		ThinkTime: (r.plan.Duration - r.plan.ClientPause) / 150, GroupRotationInterval: time.Hour,
		Trace: func(op string) { r.trace.add(clientHost, "%s", op) },
	}
	if r.plan.Healing != nil {
		o.ThinkTime = 2 * time.Second // the plan's duration is only a limit
	}
	for _, m := range r.c.members {
		o.Addrs = append(o.Addrs, m.cfg.ClientAddr)
	}
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	r.transactions, err = transactions.Open(ctx, o)
	return err
}

// runTransactions runs the workload and its coordinator faults until ctx ends, except during the
// plan's idle period.
func (r *run) runTransactions(ctx context.Context) {
	stats, faults := &r.result.Stats.Transactions, newTxnStepFaults(r.in)
	if r.plan.ClientPause > 0 {
		active, cancel := context.WithTimeout(ctx, clientPauseStart)
		defer cancel()
		faults.injectDuring(active, r.transactions.Run)
		before, _ := r.inspectTransactions() // a partial result suffices for statistics
		_ = sleep(ctx, time.Until(r.log.start.Add(clientPauseStart+r.plan.ClientPause)))
		after, err := r.inspectTransactions()
		if err == nil && slices.ContainsFunc(before.Items, func(k string) bool { return !slices.Contains(after.Items, k) }) {
			stats.RunsWithPurge++
		}
	}
	faults.injectDuring(ctx, r.transactions.Run)
	if left, _ := r.inspectTransactions(); len(left.Locks)+len(left.Records) > 0 {
		stats.RunsNeedingRecovery++
	}
	stats.Stats, stats.Crashes = r.transactions.Stats(), faults.crashes
}

// inspectTransactions collects the items, locks and unfinished transaction records from the stores
// of all members. It continues after an error.
func (r *run) inspectTransactions() (all transactions.Inspection, failure error) {
	for _, i := range r.in.survivingNodes() {
		n := r.c.runningNode(i)
		if n == nil {
			if !r.c.isInactive(i) {
				failure = fmt.Errorf("%s is down", nodeName(i))
			}
			continue
		}
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		in, err := transactions.Inspect(ctx, n.Store())
		cancel()
		if err != nil {
			failure = fmt.Errorf("inspect %s: %w", nodeName(i), err)
		}
		all.BucketIDs, all.Items = in.BucketIDs, append(all.Items, in.Items...)
		for _, lock := range in.Locks {
			all.Locks = append(all.Locks, nodeName(i)+": "+lock)
		}
		for _, record := range in.Records {
			all.Records = append(all.Records, nodeName(i)+": "+record)
		}
	}
	return all, failure
}

// checkTransactions checks recovery, the history and a restore, and closes the workload's clients.
func (r *run) checkTransactions() {
	defer r.transactions.Close()
	if r.in.disksLost > (transactions.Replicas-1)/2 {
		r.result.Stats.Transactions.UncheckedRuns++
		stats := r.transactions.Stats()
		r.coverage.Excuse(transactions.Name, history.LostDisk, stats.Committed+stats.Snapshots+stats.SingleItemOps)
		if r.plan.hasBackups() {
			r.coverage.Excuse(restoreChecker, history.LostDisk, 1)
		}
		return
	}
	if r.plan.hasBackups() {
		r.restoreTransactions() // first, so that its duration overlaps the wait for recovery
	}
	r.awaitTransactionRecovery()
	r.report(r.transactions.Check(context.Background())...)
}

// awaitTransactionRecovery waits until no member has a lock or an unfinished record.
func (r *run) awaitTransactionRecovery() {
	var repaired time.Time
	for start := time.Now(); ; time.Sleep(2 * time.Second) {
		in, err := r.inspectTransactions()
		left := slices.Concat(in.Locks, in.Records)
		if err == nil && len(left) == 0 {
			return
		}
		if time.Since(start) > transactions.RecoveryTimeout {
			r.addViolation("transactions are unfinished %v after the faults: %q (error: %v)",
				time.Since(start), left, err)
			return
		}
		// This plan disables background anti-entropy, so run it explicitly. Nothing else updates an
		// owner that missed a transaction step; see mustConverge.
		if r.plan.RepairInterval == 0 && time.Since(repaired) > 30*time.Second {
			err := r.transactions.Repair(context.Background(), in) // fails for nodes that are not members
			r.trace.add(clientHost, "ran anti-entropy (error: %v)", err)
			repaired = time.Now()
		}
	}
}
