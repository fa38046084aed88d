package undo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/base/task"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

const (
	// maxInFlightItems and maxInFlightBytes bound the number and total size of the items that are
	// being reverted at once.
	maxInFlightItems = 32
	maxInFlightBytes = 64 << 20
	// maxFailures is the number of failed items at which an undo stops.
	maxFailures = maxInFlightItems
	// changedCounterName names the task counter for the items that changed during the undo's time
	// window.
	changedCounterName = "changed"
	// transactionalCounterName names the task counter for a subset of the changed items: those that a
	// transaction may have written.
	transactionalCounterName = "transactional"
	// obstaclesCounterName names the task counter for the items and transactions that made an undo fail
	// because it was not allowed a partial result.
	obstaclesCounterName = "obstacles"
)

var errBucketReplaced = errors.New("the bucket was dropped or restored while the undo was running")

// ErrTableHasStream means that an undo cannot write to a DynamoDB table.
var ErrTableHasStream = errors.New("the table's stream would miss the writes of an undo; disable the stream first")

// stopsJob reports whether err would recur for every item.
func stopsJob(err error) bool {
	return errors.Is(err, errBucketReplaced) || errors.Is(err, ErrTableHasStream)
}

// job is one run of an undo.
type job struct {
	*Options
	Request
	rules    revertRules // decide whether and how each item is reverted
	progress *task.Progress
	report   *report // file that lists the outcome for each changed item
	// mayWrite is set once the plan has found no reason to refuse the undo. It is never set in a dry run.
	mayWrite bool

	mu    sync.Mutex
	tally tally // of the items in the report
}

// run reverts every item that changed during the undo's time window. id is the task's ID, and dir
// is the directory for temporary files.
func (j *job) run(ctx context.Context, id, dir string) (err error) {
	if j.report, err = createReport(j.FS, j.FS.PathJoin(dir, reportFile)); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, j.report.close()) }()
	j.progress.Add(task.Counter{Name: changedCounterName})
	if err := j.Admit(ctx, id); err != nil {
		return err
	}
	items := &historyCollector{job: j, writtenKeys: newKeyFilter()}
	defer func() { err = errors.Join(err, items.close()) }()
	if err := items.collect(ctx, dir); err != nil {
		return err
	}
	if j.tally.split, err = items.findSplitTransactions(ctx); err != nil {
		return err
	}
	if j.Apply && j.tally.split.count == 0 {
		if j.mayWrite, err = j.canRevertTransactions(ctx, items); err != nil {
			return err
		}
	}
	// A refused undo continues as a dry run, so that its report shows what is in the way.
	if err := j.forEachChangedItem(ctx, items, j.revertAndRecord); err != nil {
		return err
	}
	return j.verdict()
}

// errNotRevertible ends the plan of an undo at its first obstacle.
var errNotRevertible = errors.New("an item of a transaction cannot be reverted")

// canRevertTransactions reads the items that transactions may have written, and reports whether the undo can
// revert all of them. It keeps no plan in memory, because each revert reads its item again anyway.
func (j *job) canRevertTransactions(ctx context.Context, items *historyCollector) (bool, error) {
	if j.AllowPartial || j.Bucket.Policy != causal.Linear {
		return true, nil
	}
	err := j.forEachChangedItem(ctx, items, func(ctx context.Context, it *itemHistory, _ string) error {
		if !it.transactional {
			return nil
		}
		if d, err := j.revert(ctx, it); err != nil || d.outcome == outcomeSkipped {
			return errNotRevertible
		}
		return nil
	})
	if errors.Is(err, errNotRevertible) {
		return false, ctx.Err()
	}
	return err == nil, err
}

// verdict returns the error of a job that has processed all items.
func (j *job) verdict() (err error) {
	var obstacles int64
	switch {
	case j.tally.failed > 0:
		return fmt.Errorf("%d items failed; run the undo again to retry them", j.tally.failed)
	case j.AllowPartial:
	case j.mayWrite:
		obstacles, err = j.tally.applyVerdict()
	default:
		if obstacles, err = j.tally.planVerdict(); err == nil && j.Apply && j.tally.changed > 0 {
			return errors.New("no items were changed, because an item of a transaction could not be checked; " +
				"run the undo again")
		}
	}
	if obstacles > 0 {
		j.progress.Add(task.Counter{Name: obstaclesCounterName, Done: obstacles})
	}
	return err
}

// forEachChangedItem calls visit concurrently for each item on which the window had a visible effect. change
// is "created", "updated" or "deleted".
func (j *job) forEachChangedItem(
	ctx context.Context, items *historyCollector, visit func(ctx context.Context, it *itemHistory, change string) error,
) error {
	group, itemCtx := errgroup.WithContext(ctx)
	group.SetLimit(maxInFlightItems)
	memory := semaphore.NewWeighted(maxInFlightBytes)
	err := items.forEachWrittenItem(itemCtx, func(it *itemHistory) error {
		change := j.rules.changeKind(it)
		if change == "" {
			return nil
		}
		// Reserve memory for three states: before the window, after it, and the current state. The
		// current state has not been read yet, so assume that it is as large as it.after.
		size := int64(min(it.stateAtStart.Size()+2*it.stateAtEnd.Size(), maxInFlightBytes))
		if err := memory.Acquire(itemCtx, size); err != nil {
			return err
		}
		group.Go(func() error {
			defer memory.Release(size)
			return visit(itemCtx, it, change)
		})
		return nil
	})
	return cmp.Or(group.Wait(), err)
}

// revertAndRecord reverts an item and adds the outcome to the report. change is "created",
// "updated" or "deleted". If the revert fails, the failure goes into the report. An error is
// returned only if the whole job must stop.
func (j *job) revertAndRecord(ctx context.Context, it *itemHistory, change string) error {
	d, err := j.revert(ctx, it)
	switch {
	case err == nil:
	case stopsJob(err):
		return err
	case ctx.Err() != nil:
		return ctx.Err()
	default:
		d = decision{outcome: outcomeFailed, reason: err.Error()}
	}
	key := &pb.ItemKey{PartitionKey: it.key.Partition, SortKey: it.key.Sort}
	item := &pb.UndoItem{Key: key, Change: change, Outcome: d.outcome, Reason: d.reason, Transactional: it.transactional}
	if err := j.report.add(item); err != nil {
		return err
	}
	if d.reason == reasonExpired {
		j.progress.Add(task.Counter{Name: reasonExpired, Done: 1})
	}
	if it.transactional {
		j.progress.Add(task.Counter{Name: transactionalCounterName, Done: 1})
	}
	j.progress.Add(task.Counter{Name: changedCounterName, Done: 1}, task.Counter{Name: d.outcome, Done: 1})
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.tally.add(it, d.outcome); err != nil && j.tally.failed >= maxFailures {
		// Report only the error's reason code. The full text may contain an item key, and the
		// permission to list tasks does not include seeing keys.
		return fmt.Errorf("stopped after %d items failed, the last one with %s; run the undo again to continue",
			maxFailures, rpcerr.ReasonName(rpcerr.From(err).Reason))
	}
	return nil
}

// checkBucket returns an error if the bucket was dropped, restored or given a stream after the job
// started.
func (j *job) checkBucket() error {
	b, ok := j.Metadata.Snapshot().BucketByID(j.Bucket.ID)
	if !ok || b.RestoreStartedAt() != j.Bucket.RestoreStartedAt() {
		return errBucketReplaced
	}
	if b.HasStream && j.Apply {
		return ErrTableHasStream
	}
	return nil
}
