package coordinator

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/base/backoff"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/protocol/register"
)

// This file locks and unlocks single items for transactions, and makes single-item requests respect
// those locks. Package node/transaction implements the protocol across items.

// TransactionStep turns a Change into one step of a transaction: locking or unlocking the item. The
// zero value means an ordinary change. All steps are idempotent.
type TransactionStep struct {
	Kind TransactionStepKind
	// RecordKey is the key of the transaction record, which stores whether the transaction has
	// committed. AttemptID identifies one attempt to run the transaction. See causal.Lock.
	RecordKey [16]byte
	AttemptID causal.RequestID
}

// TransactionStepKind is the operation of a TransactionStep. Its values are part of the peer
// protocol.
type TransactionStepKind uint8

const (
	// NoTransactionStep marks an ordinary write, which neither locks nor unlocks the item.
	NoTransactionStep TransactionStepKind = 0
	// LockForWrite locks the item if the change's condition holds, and stores the change's write in
	// the lock. It is refused as LockedByOtherTxn, without waiting, if another attempt holds the
	// lock.
	LockForWrite TransactionStepKind = 1
	// LockForCheck is like LockForWrite, but stores no write. It is for an item on which the
	// transaction only checks a condition.
	LockForCheck TransactionStepKind = 2
	// ApplyLock unlocks the item and applies the pending write, if the attempt holds the lock.
	ApplyLock TransactionStepKind = 3
	// ReleaseLock unlocks the item and discards the pending write, if the attempt holds the lock.
	ReleaseLock TransactionStepKind = 4
)

// LockResolver resolves a lock by reading the transaction record, which stores whether the lock's
// transaction is pending, committed or aborted.
type LockResolver interface {
	// ResolveLock unlocks the item if the lock's transaction has ended, and applies the lock's
	// write if that transaction committed. If the transaction is still pending, the lock stays and
	// pending is true. If abortOverdue is set, ResolveLock first aborts a transaction attempt that
	// is past its deadline.
	ResolveLock(ctx context.Context, item causal.ItemKey, l *causal.Lock, abortOverdue bool) (pending bool, err error)
}

// SetLockResolver sets the LockResolver, and must be called before the first request. The resolver
// cannot be passed to New, because it needs the Coordinator to read and write transaction records.
func (c *Coordinator) SetLockResolver(r LockResolver) { c.lockResolver = r }

var (
	// ErrTransactionConflict means that other transactions blocked a request until its deadline.
	ErrTransactionConflict = errors.New("concurrent transactions or writes blocked the request until its deadline")
	// ErrLockUnresolved means that a request found a lock and failed to determine or apply its outcome.
	ErrLockUnresolved = errors.New("failed to resolve a transaction's lock on the item")
)

// lockPollBackoff is the backoff for a write that is blocked by a lock. After each delay, the write
// checks whether the lock's transaction has ended.
var lockPollBackoff = backoff.Policy{Min: 2 * time.Millisecond, Max: 100 * time.Millisecond}

// evaluateTransactionStep is like evaluate, but for a change that locks or unlocks the item for a
// transaction.
func (ch *Change) evaluateTransactionStep(base causal.State, dot causal.Dot) evaluation {
	held := base.Lock() != nil && base.Lock().Attempt == ch.TxnStep.AttemptID
	switch kind := ch.TxnStep.Kind; {
	case kind == ApplyLock && held:
		return evaluation{decision: register.Apply, state: causal.ApplyLock(base, dot)}
	case kind == ReleaseLock && held:
		return evaluation{decision: register.Apply, state: causal.ReleaseLock(base, dot.HLC)}
	case kind == ApplyLock, kind == ReleaseLock:
		// base does not show this transaction's lock, so there seems to be nothing to unlock. But
		// base may be a stale cached state. Return Refuse rather than AlreadyApplied: only Refuse
		// makes the proposer read the current state from a majority before it replies.
		return evaluation{decision: register.Refuse, state: base}
	case held:
		return evaluation{decision: register.AlreadyApplied, state: base}
	}
	return ch.evaluateLock(base, dot)
}

// evaluateLock tries to lock the item for a transaction attempt that does not hold the lock yet.
//
// It does not record the attempt's ID when it refuses, so a delayed copy of the request can still
// take the lock after the attempt has aborted. That is harmless: the lock is released again.
func (ch *Change) evaluateLock(base causal.State, dot causal.Dot) evaluation {
	// Refuse if the attempt may already have committed and written this item. If a delayed request
	// locked the item again, the write would be applied twice.
	if base.LookupRequest(ch.TxnStep.AttemptID, dot.HLC, true) != causal.RequestUnseen {
		return evaluation{decision: register.Refuse, reason: StaleTxnAttempt, state: base}
	}
	plain := *ch
	plain.TxnStep, plain.Write.RequestID = TransactionStep{}, causal.RequestID{}
	if _, present := lastVersion(base, dot.HLC); !present && ch.If.Kind == IfLatestSeen && ch.Write.Context.SawValue() {
		// The client read a value that is now gone, so the condition must fail. IfLatestSeen would
		// still hold for an expired value, because expiration does not change the version's dot.
		plain.If.Kind = IfPresent
	}
	result := plain.evaluate(base, dot, false)
	if result.decision != register.Apply {
		return result
	}
	lock := &causal.Lock{Record: ch.TxnStep.RecordKey, Attempt: ch.TxnStep.AttemptID}
	if v := &result.state.Versions[0]; ch.TxnStep.Kind == LockForWrite {
		lock.Pending = &causal.PendingWrite{
			Tombstone: v.Tombstone, Value: v.Value, ExpiresAt: v.ExpiresAt, FencingToken: ch.FencingToken,
		}
	}
	return evaluation{decision: register.Apply, state: causal.AcquireLock(base, dot, lock)}
}

// requeueAfterUnlock handles a non-transactional change that found its item locked. It blocks until
// the lock is gone and then queues the change again.
//
// If an earlier Paxos proposal included the change, the change may still take effect, so it must
// not fail with a definite error. The last argument is then the outcome-unknown error to report if
// waiting or queueing fails. Otherwise that argument is nil.
func (c *Coordinator) requeueAfterUnlock(w *changeWaiter, outcomeUnknownErr error) {
	switch err := c.awaitUnlock(w.ctx, w.req.Item, w.state.Lock()); {
	case err == nil:
		c.enqueueChange(w, outcomeUnknownErr)
	case outcomeUnknownErr != nil:
		w.done(ChangeResult{}, outcomeUnknownErr)
	default:
		w.done(ChangeResult{}, err)
	}
}

// awaitUnlock polls until the transaction that holds l has ended and the item is unlocked. It
// returns ErrTransactionConflict if ctx ends while the transaction is pending.
func (c *Coordinator) awaitUnlock(ctx context.Context, item causal.ItemKey, l *causal.Lock) error {
	wasPending := false
	for pause := lockPollBackoff.Start(); ; wasPending = true {
		switch pending, err := c.lockResolver.ResolveLock(ctx, item, l, true); {
		case err != nil && wasPending && contextErr(ctx, time.Now()) != nil:
			return ErrTransactionConflict
		case err != nil:
			return unresolvedLockError(err)
		case !pending:
			return nil
		}
		if !workers.Sleep(ctx, backoff.EqualJitter(pause.Next(), rand.Uint64())) {
			return ErrTransactionConflict
		}
	}
}

// unresolvedLockError returns the error for a request that failed to resolve a lock. It includes
// the text of cause but does not wrap it. The unlock may have failed with ErrOutcomeUnknown, and
// callers must not mistake that for the outcome of their own request.
func unresolvedLockError(cause error) error {
	if errors.Is(cause, ErrClosed) {
		return ErrClosed
	}
	return fmt.Errorf("%w: %v", ErrLockUnresolved, cause)
}

// ignoreLocks lets the locked values of a page expire. It is for reads at the level one, which do not
// resolve locks.
func (p *mergedPage) ignoreLocks(policy causal.Policy) {
	if policy != causal.Linear {
		return
	}
	p.Items = slices.DeleteFunc(p.Items, func(item RangeItem) bool { return !item.State.WithoutLock().LiveAt(p.AsOf) })
}

// GetLinearizable performs a linearizable read: the result includes every change and transaction
// that took effect before the read began, and no later read returns an older state. It ignores the
// request's quorum settings. Any node may call it.
//
// It never waits for a pending transaction. If the returned state has a lock, the lock's
// transaction had not committed yet, so the returned value was still current. A locked value does
// not expire, because the transaction may commit on the condition that it is present. A read of such
// a value after its expiration time therefore aborts the transaction if that is overdue.
//
// The error is ErrLockUnresolved or any error that GetChosenState returns.
func (c *Coordinator) GetLinearizable(ctx context.Context, req GetRequest) (GetResult, error) {
	for {
		result, err := c.GetChosenState(ctx, req)
		if err != nil || result.State.Lock() == nil {
			return result, err
		}
		keepsExpiredValue := hasExpiredValue(result.State.WithoutLock(), result.AsOf)
		switch pending, err := c.lockResolver.ResolveLock(ctx, req.Item, result.State.Lock(), keepsExpiredValue); {
		case err != nil:
			return GetResult{}, unresolvedLockError(err)
		case pending:
			return result, nil
		}
		// The lock is resolved, so read the item again. This is necessary even if the transaction's
		// record was not found, because the transaction may have committed and been cleaned up.
	}
}
