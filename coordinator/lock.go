package coordinator

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backoff"
	"github.com/starling-db/starling/internal/register"
	"github.com/starling-db/starling/internal/workers"
)

// This file evaluates the steps of a transaction on one item, and makes single-item requests
// respect locks. Package node/transaction implements the protocol across items.

// TransactionStep makes a Change a step of a transaction's attempt. The zero value is an ordinary
// change. All steps are idempotent.
type TransactionStep struct {
	Kind StepKind
	// Record and Attempt are the fields of the causal.Lock.
	Record  [16]byte
	Attempt causal.RequestID
}

// StepKind is the operation of a TransactionStep. Its values are part of the peer protocol.
type StepKind uint8

const (
	// NoStep marks an ordinary change.
	NoStep StepKind = iota
	// LockForWrite locks the item if the change's condition holds, and stores the change's write in
	// the lock. It is refused as Locked, without waiting, if another attempt holds the lock.
	LockForWrite
	// LockForCheck is like LockForWrite, but stores no write.
	LockForCheck
	// ApplyLock unlocks the item and applies the pending write, if the attempt holds the lock.
	ApplyLock
	// ReleaseLock unlocks the item and discards the pending write, if the attempt holds the lock.
	ReleaseLock
)

// LockResolver decides the outcome of locks from their transaction records.
type LockResolver interface {
	// ResolveLock applies or releases a lock, unless its attempt is still pending. If abortOverdue is
	// set, it first aborts an attempt that is past its deadline.
	ResolveLock(ctx context.Context, item causal.ItemKey, l *causal.Lock, abortOverdue bool) (pending bool, err error)
}

// SetLockResolver must be called before the first request. It breaks a dependency cycle: the
// resolver reads and writes transaction records through c.
func (c *Coordinator) SetLockResolver(r LockResolver) { c.locks = r }

var (
	// ErrTransactionConflict means that other transactions blocked a request until its deadline.
	ErrTransactionConflict = errors.New("concurrent transactions or writes blocked the request until its deadline")
	// ErrLockUnresolved means that a request found a lock and failed to determine or apply its outcome.
	ErrLockUnresolved = errors.New("failed to resolve a transaction's lock on the item")
)

// lockPolling paces the reads of a pending transaction's record by a blocked write.
var lockPolling = backoff.Policy{Min: 2 * time.Millisecond, Max: 100 * time.Millisecond}

// evaluateStep is evaluate for a step of a transaction.
func (ch *Change) evaluateStep(base causal.State, dot causal.Dot) evaluation {
	held := base.Lock() != nil && base.Lock().Attempt == ch.Step.Attempt
	switch kind := ch.Step.Kind; {
	case kind == ApplyLock && held:
		return evaluation{decision: register.Apply, state: causal.ApplyLock(base, dot)}
	case kind == ReleaseLock && held:
		return evaluation{decision: register.Apply, state: causal.ReleaseLock(base, dot.HLC)}
	case kind == ApplyLock, kind == ReleaseLock:
		// Unlike AlreadyApplied, Refuse makes a majority confirm that base is the current state.
		return evaluation{decision: register.Refuse, state: base}
	case held:
		return evaluation{decision: register.AlreadyApplied, state: base}
	}
	return ch.evaluateLock(base, dot)
}

// evaluateLock tries to take a lock that the attempt does not hold. Refusals are not recorded: if a
// delayed request takes the lock after the attempt has aborted, the lock is merely released again.
func (ch *Change) evaluateLock(base causal.State, dot causal.Dot) evaluation {
	// After a commit, however, a delayed request would apply the write twice.
	if base.LookupRequest(ch.Step.Attempt, dot.HLC, true) != causal.RequestUnseen {
		return evaluation{decision: register.Refuse, reason: StaleAttempt, state: base}
	}
	plain := *ch
	plain.Step, plain.Write.RequestID = TransactionStep{}, causal.RequestID{}
	if _, present := lastVersion(base, dot.HLC); !present && ch.If.Kind == IfLatestSeen && ch.Write.Context.SawValue() {
		plain.If.Kind = IfPresent // expiry keeps the dot, but a transaction must treat it as a delete
	}
	result := plain.evaluate(base, dot, false)
	if result.decision != register.Apply {
		return result
	}
	lock := &causal.Lock{Record: ch.Step.Record, Attempt: ch.Step.Attempt}
	if v := &result.state.Versions[0]; ch.Step.Kind == LockForWrite {
		lock.Pending = &causal.PendingWrite{
			Tombstone: v.Tombstone, Value: v.Value, ExpiresAt: v.ExpiresAt, FencingToken: ch.FencingToken,
		}
	}
	return evaluation{decision: register.Apply, state: causal.AcquireLock(base, dot, lock)}
}

// requeueAfterUnlock evaluates an ordinary change again once the lock that blocked it is gone. It
// blocks. unknown is the error to report on failure if the change was proposed before.
func (c *Coordinator) requeueAfterUnlock(w *changeWaiter, unknown error) {
	switch err := c.awaitUnlock(w.ctx, w.req.Item, w.state.Lock()); {
	case err == nil:
		c.enqueueChange(w, unknown)
	case unknown != nil:
		w.done(ChangeResult{}, unknown)
	default:
		w.done(ChangeResult{}, err)
	}
}

func (c *Coordinator) awaitUnlock(ctx context.Context, item causal.ItemKey, l *causal.Lock) error {
	wasPending := false
	for pause := lockPolling.Start(); ; wasPending = true {
		switch pending, err := c.locks.ResolveLock(ctx, item, l, true); {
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

// unresolvedLockError does not wrap cause, because an unknown outcome of an unlock is not an unknown
// outcome of the request.
func unresolvedLockError(cause error) error {
	if errors.Is(cause, ErrClosed) {
		return ErrClosed
	}
	return fmt.Errorf("%w: %v", ErrLockUnresolved, cause)
}

// GetLinearizable performs a linearizable read: the result includes every change and transaction
// that took effect before the read began, and no later read returns an older state. It ignores the
// request's quorum settings. Any node may call it. It never waits for a transaction: if the result is
// locked, the transaction had not committed, and the version holds the item's value.
//
// The error is ErrLockUnresolved or one of GetChosenState.
func (c *Coordinator) GetLinearizable(ctx context.Context, req GetRequest) (GetResult, error) {
	for {
		result, err := c.GetChosenState(ctx, req)
		if err != nil || result.State.Lock() == nil {
			return result, err
		}
		switch pending, err := c.locks.ResolveLock(ctx, req.Item, result.State.Lock(), false); {
		case err != nil:
			return GetResult{}, unresolvedLockError(err)
		case pending:
			return result, nil
		}
		// Read again even if the attempt has no record: it may have committed and finished.
	}
}
