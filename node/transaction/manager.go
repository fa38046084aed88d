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
	"github.com/starling-db/starling/internal/backoff"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/workers"
	"github.com/starling-db/starling/node/telemetry"
	"github.com/starling-db/starling/storage"
)

const (
	// MaxItems limits the number of items in a transaction or snapshot. MaxBytes limits the total
	// size of their keys and values.
	MaxItems = 100
	MaxBytes = 4 << 20

	// attemptDeadline is the age at which a pending attempt becomes overdue. A request that is
	// blocked by an overdue attempt aborts that attempt.
	attemptDeadline = 3 * time.Second
	// abandonedAge is the age at which background recovery aborts a pending attempt, even if no
	// request is waiting for its locks.
	abandonedAge = 15 * time.Second
	// recordRetention is how long a finished record is kept, so that retries are recognized.
	recordRetention = 10 * time.Minute
	// cleanupTimeout limits the cleanup after an attempt commits or aborts: unlocking the items and
	// updating the record.
	cleanupTimeout = 10 * time.Second
	// maxCleanupWait limits how long a request waits for the cleanup.
	maxCleanupWait = time.Second
	// maxCleanups limits concurrent cleanups. Beyond it, attempts are left to background recovery.
	maxCleanups = 4096
)

// conflictBackoff paces the retries after a conflict.
var conflictBackoff = backoff.Policy{Min: 4 * time.Millisecond, Max: 250 * time.Millisecond}

// Registers accesses linearizable items anywhere in the cluster, without resolving their locks.
type Registers interface {
	// Read returns the item's committed state, including any lock. See
	// coordinator.Coordinator.GetChosenState.
	Read(context.Context, causal.ItemKey) (causal.State, error)
	// Change commits a change through an owner of the item. After an error, the change may still take
	// effect.
	Change(context.Context, causal.ItemKey, coordinator.Change) (ChangeResult, error)
	// RecordBucket returns the ID of the bucket of transaction records.
	RecordBucket(context.Context) (uint64, error)
}

// ChangeResult is the outcome of Registers.Change.
type ChangeResult struct {
	// Refusal is the reason why the change was rejected, or coordinator.NotRefused.
	Refusal coordinator.Refusal
	// Blocker identifies the other attempt's lock if Refusal is coordinator.Locked.
	Blocker *causal.Lock
}

// Step is a point in the protocol at which tests can stop a coordinator.
type Step string

// The steps of an attempt. StepItemLocked and StepItemUnlocked occur once for each item.
const (
	StepBegun        Step = "begun"
	StepItemLocked   Step = "item-locked"
	StepLocked       Step = "locked"
	StepCommitted    Step = "committed"
	StepAborted      Step = "aborted"
	StepItemUnlocked Step = "item-unlocked"
	StepUnlocked     Step = "unlocked"
	StepDone         Step = "done"
)

// Observer is called after each step, possibly concurrently. It may block.
type Observer interface{ AfterStep(Step) }

// Options holds the dependencies of a Manager. Only Observer is optional.
type Options struct {
	Registers Registers
	Metadata  *metadata.Manager
	Store     *storage.Store
	Clock     *causal.Clock
	Rand      io.Reader
	Log       *slog.Logger
	Observer  Observer
}

// Manager coordinates transactions, resolves locks and recovers abandoned attempts.
type Manager struct {
	o Options

	mu sync.Mutex // orders the start of a cleanup with stop
	// lifetime is the parent context of all cleanups. stop cancels it.
	lifetime    context.Context
	stop        context.CancelFunc
	cleanups    sync.WaitGroup
	numCleanups atomic.Int64

	committed, rejected, conflicts, timedOut atomic.Uint64
	stuckLocks, stuckRecords                 atomic.Int64
}

// New returns a Manager. The caller must also call Run.
func New(o Options) *Manager {
	m := &Manager{o: o}
	m.lifetime, m.stop = context.WithCancel(context.Background())
	return m
}

// Stats returns the Manager's metrics.
func (m *Manager) Stats() telemetry.Transactions {
	return telemetry.Transactions{
		Committed: m.committed.Load(), Rejected: m.rejected.Load(), Conflicts: m.conflicts.Load(),
		TimedOut: m.timedOut.Load(), StuckLocks: m.stuckLocks.Load(), StuckRecords: m.stuckRecords.Load(),
	}
}

func (m *Manager) observe(s Step) {
	if m.o.Observer != nil {
		m.o.Observer.AfterStep(s)
	}
}

// newID returns an ID for an attempt or for a write to a record.
func (m *Manager) newID() (causal.RequestID, error) {
	return causal.NewRequestID(m.o.Clock.Peek().Millis(), m.o.Rand)
}

// forEach calls f concurrently for 0 to n-1, and joins the errors.
func forEach(n int, f func(i int) error) error {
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
		defer m.cleanups.Done()
		defer m.numCleanups.Add(-1)
		defer workers.Notify(proceed)
		ctx, cancel := context.WithTimeout(m.lifetime, cleanupTimeout)
		defer cancel()
		if err := f(ctx, func() { workers.Notify(proceed) }); err != nil {
			m.o.Log.Debug("failed to clean up after a transaction", "error", err)
		}
	}()
	workers.SleepOrWake(ctx, maxCleanupWait, proceed)
}

func (m *Manager) admitCleanup() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.lifetime.Err() != nil || m.numCleanups.Load() >= maxCleanups {
		return false
	}
	m.numCleanups.Add(1)
	m.cleanups.Add(1)
	return true
}

// stopCleanups cancels the cleanups and waits for them.
func (m *Manager) stopCleanups() {
	m.mu.Lock()
	m.stop()
	m.mu.Unlock()
	m.cleanups.Wait()
}
