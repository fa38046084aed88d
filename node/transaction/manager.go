// Package transaction implements atomic writes and snapshot reads across linearizable items.
//
// The protocol is two-phase commit. Each lock is stored in the item that it locks, together with
// the pending write. The decision to commit or abort is stored in a separate linearizable item, the
// transaction record. Every step is an ordinary CASPaxos change, so any node can coordinate a
// transaction or finish it for another node. Timeouts affect only liveness, never safety.
//
// An attempt is one run of the protocol; after a conflict, a transaction makes a new attempt.
// Invariant: if no record refers to an attempt, then that attempt has either aborted or been
// applied to all its items. See docs/internals/transactions.md.
package transaction

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/base/backoff"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/node/admission"
	"github.com/starling-db/starling/node/telemetry"
	"github.com/starling-db/starling/storage"
)

const (
	// MaxItems limits the number of items in a transaction or snapshot. MaxBytes limits the total
	// size of their keys and values.
	MaxItems = 100
	MaxBytes = 4 << 20

	// attemptOverdueAfter is how long a transaction attempt may stay uncommitted before it is overdue.
	// A request that is blocked by the lock of an overdue attempt aborts that attempt.
	attemptOverdueAfter = 3 * time.Second
	// attemptAbandonedAfter is the age at which background recovery aborts a pending attempt, even if no
	// request is waiting for its locks.
	attemptAbandonedAfter = 15 * time.Second
	// recordRetention is how long the record of a finished transaction is kept, so that retries are
	// recognized.
	recordRetention = 10 * time.Minute
	// cleanupTimeout limits the cleanup after an attempt commits or aborts: unlocking the items and
	// updating the record.
	cleanupTimeout = 10 * time.Second
	// maxCleanupWait limits how long a request waits for the cleanup.
	maxCleanupWait = time.Second
	// maxCleanups limits concurrent cleanups. Beyond it, attempts are left to background recovery.
	maxCleanups = 4096
)

// conflictBackoff is the delay before a transaction or snapshot read retries after a conflict.
var conflictBackoff = backoff.Policy{Min: 4 * time.Millisecond, Max: 250 * time.Millisecond}

// Registers reads and writes linearizable items (CASPaxos registers) anywhere in the cluster. A
// read returns a transaction's lock as stored, without checking whether the transaction has ended.
type Registers interface {
	// Read returns the item's committed state, including any lock. See
	// coordinator.Coordinator.GetChosenState.
	Read(context.Context, causal.ItemKey) (causal.State, error)
	// Change commits a change through an owner of the item. After an error, the change may still take
	// effect.
	Change(context.Context, causal.ItemKey, coordinator.Change) (ChangeResult, error)
	// CheckSpace returns an error if the change stores a value, and the item's owners or its bucket are full.
	CheckSpace(context.Context, causal.ItemKey, *coordinator.Change) error
	// TxnRecordBucketID returns the ID of the bucket of transaction records.
	TxnRecordBucketID(context.Context) (uint64, error)
}

// ChangeResult is the outcome of Registers.Change.
type ChangeResult struct {
	// Refusal is the reason why the change was rejected, or coordinator.NotRefused.
	Refusal coordinator.Refusal
	// BlockingLock is the other transaction's lock on the item, if Refusal is coordinator.LockedByOtherTxn.
	BlockingLock *causal.Lock
	// Number is the result of an increment whose item was locked, if the coordinator reports it.
	Number *int64
}

// ProtocolStep is a point in two-phase commit at which tests can pause or kill the coordinator (see
// Observer).
type ProtocolStep string

// The points that a transaction attempt reports to the Observer.
const (
	StepBegun        ProtocolStep = "begun"         // the pending transaction record was created
	StepItemLocked   ProtocolStep = "item-locked"   // one item was locked; occurs once per item
	StepAllLocked    ProtocolStep = "locked"        // all items are locked
	StepCommitted    ProtocolStep = "committed"     // the record was marked as committed
	StepAborted      ProtocolStep = "aborted"       // the write that aborts the record has returned
	StepItemUnlocked ProtocolStep = "item-unlocked" // the unlock of one item has returned; occurs once per item
	StepAllUnlocked  ProtocolStep = "unlocked"      // all items of a committed transaction are unlocked
	StepDone         ProtocolStep = "done"          // the write that marks the record as done has returned
)

// Observer is a test hook that is called after each ProtocolStep, possibly concurrently. It may
// block.
type Observer interface{ AfterStep(ProtocolStep) }

// Options holds the dependencies of a Manager. Only Observer is optional.
type Options struct {
	Registers Registers
	Cluster   Cluster
	Peers     Peers
	Metadata  *metadata.Manager
	Store     *storage.Store
	Clock     *causal.Clock
	Rand      io.Reader
	Log       *slog.Logger
	Observer  Observer
	// ClockConfirmed reports whether background recovery may take timestamps and ballots.
	ClockConfirmed func() bool
}

// Manager coordinates transactions, resolves locks and recovers abandoned attempts.
type Manager struct {
	opts      Options
	contended contendedItems
	turns     turnQueue // used while this node is the scheduler

	mu sync.Mutex // prevents a cleanup from starting while cancelCleanups is called
	// cleanupCtx is the parent context of the goroutines that unlock items after a commit or abort
	// (see cleanUp). It has priority, because locks block other requests. cancelCleanups cancels it.
	cleanupCtx     context.Context
	cancelCleanups context.CancelFunc
	cleanupWG      sync.WaitGroup
	numCleanups    atomic.Int64

	// Counters for Stats: committed transactions, transactions with a refused action, attempts that
	// met a conflict, and overdue attempts that this node aborted.
	numCommitted, numRejected, numConflicts, numTimedOut atomic.Uint64
	// The numbers of locks and transaction records that the latest recovery scan failed to resolve.
	numStuckLocks, numStuckRecords atomic.Int64
}

// New returns a Manager. The caller must also call Run.
func New(o Options) *Manager {
	m := &Manager{opts: o}
	m.cleanupCtx, m.cancelCleanups = context.WithCancel(admission.WithPriority(context.Background()))
	return m
}

// Stats returns the Manager's metrics.
func (m *Manager) Stats() telemetry.Transactions {
	return telemetry.Transactions{
		Committed: m.numCommitted.Load(), Rejected: m.numRejected.Load(), Conflicts: m.numConflicts.Load(),
		TimedOut: m.numTimedOut.Load(), StuckLocks: m.numStuckLocks.Load(), StuckRecords: m.numStuckRecords.Load(),
	}
}

func (m *Manager) notifyObserver(s ProtocolStep) {
	if m.opts.Observer != nil {
		m.opts.Observer.AfterStep(s)
	}
}

// newID returns a new ID for a transaction attempt or for a write to a transaction record.
func (m *Manager) newID() (causal.RequestID, error) {
	return causal.NewRequestID(m.opts.Clock.Peek().Millis(), m.opts.Rand)
}

// forEachParallel calls f concurrently for 0 to n-1, and joins the errors.
func forEachParallel(n int, f func(i int) error) error {
	errs := make([]error, n)
	workers.ParallelFor(n, func(i int) { errs[i] = f(i) })
	return errors.Join(errs...)
}

// cleanUp runs the cleanup function f in the background. f outlives ctx, so that a canceled request
// leaves no locks behind. If f fails or too many cleanups are running, background recovery does the
// work later.
//
// cleanUp waits until f returns or calls proceed, but no longer than maxCleanupWait or the end of
// ctx.
func (m *Manager) cleanUp(ctx context.Context, f func(ctx context.Context, proceed func()) error) {
	if !m.admitCleanup() {
		return
	}
	proceed := make(chan struct{}, 1)
	go func() {
		defer m.cleanupWG.Done()
		defer m.numCleanups.Add(-1)
		defer workers.Notify(proceed)
		ctx, cancel := context.WithTimeout(m.cleanupCtx, cleanupTimeout)
		defer cancel()
		if err := f(ctx, func() { workers.Notify(proceed) }); err != nil {
			m.opts.Log.Debug("failed to clean up after a transaction", "error", err)
		}
	}()
	workers.SleepOrWake(ctx, maxCleanupWait, proceed)
}

// admitCleanup registers a cleanup goroutine. It returns false if the Manager has stopped or too
// many are running.
func (m *Manager) admitCleanup() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.cleanupCtx.Err() != nil || m.numCleanups.Load() >= maxCleanups {
		return false
	}
	m.numCleanups.Add(1)
	m.cleanupWG.Add(1)
	return true
}

// stopCleanups cancels the cleanups and waits for them.
func (m *Manager) stopCleanups() {
	m.mu.Lock()
	m.cancelCleanups()
	m.mu.Unlock()
	m.cleanupWG.Wait()
}
