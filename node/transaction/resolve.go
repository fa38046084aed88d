package transaction

import (
	"context"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/node/admission"
)

// ResolveLock implements coordinator.LockResolver.
func (m *Manager) ResolveLock(
	ctx context.Context, item causal.ItemKey, l *causal.Lock, abortOverdue bool,
) (isPending bool, err error) {
	r, err := m.readRecord(ctx, l.Record)
	if err == nil && abortOverdue {
		r, err = m.abortIfOverdue(ctx, r)
	}
	if err != nil {
		return false, err
	}
	if r.attemptID() != l.Attempt {
		r = record{}
	}
	switch {
	case r.GetPhase() == phasePending:
		// Exempt the request from the adaptive concurrency limit. Time spent waiting for a lock
		// does not mean that the node is overloaded.
		admission.ReleaseAdaptivePermit(ctx)
		return true, nil
	case r.hasCommitted():
		return false, m.unlock(ctx, item, l.Attempt, coordinator.ApplyLock)
	}
	return false, m.unlock(ctx, item, l.Attempt, coordinator.ReleaseLock)
}

// abortIfOverdue aborts r if it is pending past its deadline. It returns the record's latest known
// state, which is committed if the attempt's coordinator committed before the abort.
func (m *Manager) abortIfOverdue(ctx context.Context, r record) (record, error) {
	if r.GetPhase() != phasePending || attemptAge(r.attemptID(), m.opts.Clock.Peek()) < m.overdueAfter() {
		return r, nil
	}
	next, swapped, err := m.compareAndSwapRecord(ctx, r, r.withPhase(phaseAborted))
	switch {
	case err != nil:
		return record{}, err
	case !swapped:
		return m.readRecord(ctx, r.key)
	}
	m.numTimedOut.Add(1)
	return next, nil
}

// unlock removes an item's lock if attempt holds it. kind is ApplyLock to apply the write that is
// stored in the lock, or ReleaseLock to discard that write.
func (m *Manager) unlock(
	ctx context.Context, item causal.ItemKey, attempt causal.RequestID, kind coordinator.TransactionStepKind,
) error {
	_, err := m.opts.Registers.Change(ctx, item, coordinator.Change{
		TxnStep: coordinator.TransactionStep{Kind: kind, AttemptID: attempt},
	})
	return err
}

// unlockAll unlocks items concurrently. An item in a dropped bucket counts as unlocked.
func (m *Manager) unlockAll(
	ctx context.Context, items []*peerpb.TransactionRecord_Item, attempt causal.RequestID, kind coordinator.TransactionStepKind,
) error {
	return forEachParallel(len(items), func(i int) error {
		key := itemKey(items[i])
		if m.opts.Metadata.IsBucketGone(key.Bucket, causal.HLC(items[i].GetBucketCreatedHlc())) {
			return nil
		}
		defer m.notifyObserver(StepItemUnlocked)
		return m.unlock(ctx, key, attempt, kind)
	})
}

// finishCommit completes a committed transaction. It applies the write in each lock, calls unlocked, and
// marks the record as done. The order matters, because a done record expires. A lock that outlived
// its record would look aborted, and its write would be discarded.
func (m *Manager) finishCommit(ctx context.Context, r record, unlocked func()) error {
	if err := m.unlockAll(ctx, r.GetItems(), r.attemptID(), coordinator.ApplyLock); err != nil {
		return err
	}
	m.notifyObserver(StepAllUnlocked)
	unlocked()
	defer m.notifyObserver(StepDone)
	_, _, err := m.compareAndSwapRecord(ctx, r, r.withPhase(phaseDone))
	return err
}
