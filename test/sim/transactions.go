package sim

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/starling-db/starling/node/transaction"
	"github.com/starling-db/starling/test/transactions"
)

// TransactionStats measures the coverage of the transaction workload.
type TransactionStats struct {
	transactions.Stats
	// Crashes counts the coordinator crashes after each step.
	Crashes map[transaction.ProtocolStep]int
	// Unchecked counts the runs that were not checked, because a majority of replicas may have lost
	// data.
	Unchecked int
	// Recovered counts the runs that ended with locks or unfinished transaction records, which
	// background recovery had to resolve.
	Recovered int
	// Purged counts the runs that purged an item while the clients paused.
	Purged int
	// The number of checked restores that contained accounts, the subset of them that had to
	// resolve a pending write, and the number of restores that reported a partial transaction.
	Restored, RestoredLocks, Partial int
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
	s.Unchecked += o.Unchecked
	s.Recovered += o.Recovered
	s.Purged += o.Purged
	s.Restored += o.Restored
	s.RestoredLocks += o.RestoredLocks
	s.RestoredHalfApplied += o.RestoredHalfApplied
	s.Partial += o.Partial
}

// openTransactions prepares the transaction workload, on a single group of items.
func (r *run) openTransactions() (err error) {
	o := transactions.Options{
		Dial: r.c.dialClient, Seed: r.plan.Seed, Think: (r.plan.Length - r.plan.Idle) / 150, Turnover: time.Hour,
		Trace: func(op string) { r.trace.add(clients, "%s", op) },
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
	stats, faults := &r.result.Stats.Transactions, newStepFaults(r.in)
	if r.plan.Idle > 0 {
		active, cancel := context.WithTimeout(ctx, idleFrom)
		defer cancel()
		faults.during(active, r.transactions.Run)
		before, _ := r.inspectTransactions() // a partial result suffices for statistics
		_ = sleep(ctx, time.Until(r.log.start.Add(idleFrom+r.plan.Idle)))
		after, err := r.inspectTransactions()
		if err == nil && slices.ContainsFunc(before.Items, func(k string) bool { return !slices.Contains(after.Items, k) }) {
			stats.Purged++
		}
	}
	faults.during(ctx, r.transactions.Run)
	if left, _ := r.inspectTransactions(); len(left.Locks)+len(left.Records) > 0 {
		stats.Recovered++
	}
	stats.Stats, stats.Crashes = r.transactions.Stats(), faults.crashes
}

// inspectTransactions collects the items, locks and unfinished transaction records from the stores
// of all members. It continues after an error.
func (r *run) inspectTransactions() (all transactions.Inspection, failure error) {
	for _, i := range r.in.remaining() {
		n := r.c.running(i)
		if n == nil {
			if !r.c.idle(i) {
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
		r.result.Stats.Transactions.Unchecked++
		return
	}
	if r.plan.Repair > 0 {
		r.restoreTransactions() // first, so that its duration overlaps the wait for recovery
	}
	r.awaitTransactionRecovery()
	for _, v := range r.transactions.Check(context.Background()) {
		r.trace.add(clients, "VIOLATION %v", v)
		r.result.Violations = append(r.result.Violations, v)
	}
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
			r.violate("transactions are unfinished %v after the faults: %q (error: %v)", time.Since(start), left, err)
			return
		}
		// This plan disables background anti-entropy, so run it explicitly. Nothing else updates an
		// owner that missed a transaction step; see mustConverge.
		if r.plan.Repair == 0 && time.Since(repaired) > 30*time.Second {
			err := r.transactions.Repair(context.Background(), in) // fails for nodes that are not members
			r.trace.add(clients, "ran anti-entropy (error: %v)", err)
			repaired = time.Now()
		}
	}
}
