package indexing

import (
	"context"
	"errors"
	"time"

	"github.com/starling-db/starling/internal/base/backoff"
	"github.com/starling-db/starling/internal/base/retrylog"
	"github.com/starling-db/starling/internal/base/task"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/limit/budget"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/storage"
)

const (
	// maxConcurrentBuilds limits the index builds that run at once on a node. It is more than 1 so
	// that one large bucket does not delay all other builds.
	maxConcurrentBuilds = 2
	// pollInterval is how often the builder checks unfinished work.
	pollInterval = 250 * time.Millisecond
	// pauseAfterCancel is how long a build pauses after its task is canceled.
	pauseAfterCancel = time.Minute
	// retryDelay is the pause after a failure to add or drop a local index.
	retryDelay = 5 * time.Second
)

var errDropped = errors.New("the index was dropped")

// builder tracks the index builds on this node. Only the goroutine of [Manager.Run] uses its maps.
type builder struct {
	Options
	runningTaskIDs map[storage.IndexID]string    // the task ID of each running build
	pausedUntil    map[storage.IndexID]time.Time // when an index whose build has ended may be built again
}

// Run adds, builds and drops local indexes as the cluster metadata changes, until ctx is done. The
// task registry owns the goroutines of the builds.
func (m *Manager) Run(ctx context.Context) {
	changed := make(chan struct{}, 1)
	m.opts.Metadata.OnChange(func() { workers.Notify(changed) })
	b := &builder{m.opts, map[storage.IndexID]string{}, map[storage.IndexID]time.Time{}}
	for ctx.Err() == nil {
		b.reapTasks()
		var retry <-chan time.Time
		if err := b.reconcile(ctx); err != nil && ctx.Err() == nil {
			retrylog.Warn(b.Log, "failed to update the local indexes; will retry", "error", err)
			retry = time.After(retryDelay)
		} else if b.hasUnfinishedIndex() {
			retry = time.After(pollInterval)
		}
		select {
		case <-changed:
		case <-retry:
		case <-ctx.Done():
		}
	}
}

// hasUnfinishedIndex reports whether an index has yet to be built or counted.
func (b *builder) hasUnfinishedIndex() bool {
	for id := range b.Store.Progress() {
		if _, counted := b.Store.Counts(id); !counted {
			return true
		}
	}
	return false
}

// reapTasks forgets the build tasks that have ended, and blocks a new build of their indexes for
// pauseAfterCancel. It also removes expired pauses.
func (b *builder) reapTasks() {
	for id, taskID := range b.runningTaskIDs {
		if t, err := b.Tasks.Get(taskID); err != nil || t.State != task.Running {
			delete(b.runningTaskIDs, id)
			b.pausedUntil[id] = time.Now().Add(pauseAfterCancel)
		}
	}
	for id, until := range b.pausedUntil {
		if time.Now().After(until) {
			delete(b.pausedUntil, id)
		}
	}
}

// reconcile adds and drops local indexes to match the cluster metadata. It starts builds for the
// indexes that are incomplete.
func (b *builder) reconcile(ctx context.Context) (err error) {
	unlisted := b.Store.Progress()
	for _, bucket := range b.Metadata.Snapshot().Buckets() {
		for _, ix := range bucket.StoredIndexes() {
			id := storage.IndexID{Bucket: bucket.ID, Index: ix.ID}
			progress, exists := unlisted[id]
			delete(unlisted, id)
			// The versions differ if release 0.3 has restored the index from the backup of a later release.
			if !exists || b.Store.Definition(id).Version() != ix.Definition.Version() {
				if err := b.Store.Add(ctx, id, ix.Definition); err != nil {
					return err
				}
				progress = 0
			}
			// No query waits for the counts of a built index, so counting leaves room for builds.
			_, counted := b.Store.Counts(id)
			mayCount := !counted && len(b.runningTaskIDs) == 0
			if progress < 1 || mayCount {
				b.startTask(id, bucket, ix)
			}
		}
	}
	for id := range unlisted {
		err = errors.Join(err, b.Store.Drop(ctx, id))
	}
	return err
}

// startTask starts a task that builds an index, unless that build is running or paused, or too many
// are running. The next call to reconcile tries again.
func (b *builder) startTask(id storage.IndexID, bucket *metadata.Bucket, ix *metadata.Index) {
	if _, paused := b.pausedUntil[id]; paused || b.runningTaskIDs[id] != "" ||
		len(b.runningTaskIDs) >= maxConcurrentBuilds {
		return
	}
	arguments := []task.Argument{{Name: "bucket", Value: bucket.Name}, {Name: "index", Value: ix.Name}}
	t, err := b.Tasks.Start("index", arguments, func(ctx context.Context, p *task.Progress) error {
		err := b.build(ctx, id, p)
		b.Log.Info("index build ended", "bucket", bucket.Name, "index", ix.Name, "error", err)
		return err
	})
	if err == nil {
		b.runningTaskIDs[id] = t.ID
	}
}

// build indexes the existing items. It retries after errors such as a full disk.
func (b *builder) build(ctx context.Context, id storage.IndexID, p *task.Progress) error {
	p.SetTotal("percent", 100)
	pause, failures := budget.NewScanPacer(ctx), 0
	for percent := int64(0); percent < 100; {
		if err := pause(0); err != nil {
			return err
		}
		switch items, progress, err := b.Store.BuildStep(ctx, id); {
		case ctx.Err() != nil:
			return ctx.Err()
		case errors.Is(err, storage.ErrIndexNotBuilt):
			return errDropped
		case err != nil:
			retrylog.Warn(b.Log, "failed to build an index; will retry", "bucket", id.Bucket, "error", err)
			workers.Sleep(ctx, backoff.Policy{Min: time.Second, Max: 30 * time.Second}.Delay(failures))
			failures++
		default:
			gained := int64(100*progress) - percent
			p.Add(task.Counter{Name: "percent", Done: gained}, task.Counter{Name: "items", Done: int64(items)})
			percent, failures = percent+gained, 0
		}
	}
	return nil
}
