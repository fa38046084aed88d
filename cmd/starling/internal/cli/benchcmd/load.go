package benchcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/base/backoff"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/tools/bench"
)

const (
	// The load phase writes the benchmark's initial items. It keeps loadWorkers batches in flight,
	// each limited to loadBatchItems items and loadBatchBytes bytes.
	loadWorkers    = 4
	loadBatchItems = 100
	loadBatchBytes = 4 << 20
	// loadRetryTimeout is how long a failed batch is retried.
	loadRetryTimeout = 30 * time.Second
	// minLoadBackoff and maxLoadBackoff bound the exponential backoff between retries.
	minLoadBackoff = 200 * time.Millisecond
	maxLoadBackoff = 2 * time.Second
)

// loadResult holds the results of the load phase, which writes the benchmark's initial items.
type loadResult struct {
	Items     uint64  `json:"items"`
	Seconds   float64 `json:"seconds"`
	PerSecond float64 `json:"per_second"`
}

func (b *benchRun) ensureBucket(ctx context.Context) error {
	c, name := b.clients[0], b.flags.bucket
	found, err := cmdenv.FindBucket(ctx, c, name)
	if err != nil {
		return err
	}
	if found != nil {
		if b.flags.replicationFactor != 0 && b.flags.replicationFactor != found.N ||
			b.conflictPolicy != client.ConflictDefault && b.conflictPolicy != found.Conflict {
			return fmt.Errorf("bench: %w: %s has N=%d and %s; choose another --bucket",
				client.ErrBucketExists, name, found.N, render.ConflictPolicyName(found.Conflict))
		}
		b.bucket = *found
		return nil
	}
	if b.flags.skipLoad {
		return fmt.Errorf("bench: %w %s: run bench without --skip-load first", client.ErrUnknownBucket, name)
	}
	wanted := client.Bucket{Name: name, N: b.flags.replicationFactor, Conflict: cmp.Or(b.conflictPolicy, client.ConflictLWW)}
	if b.bucket, b.createdBucket, err = c.CreateBucket(ctx, wanted); err != nil {
		return err
	}
	b.env.Notef("Created bucket %s (N=%d, %s).", name, b.bucket.N, render.ConflictPolicyName(b.bucket.Conflict))
	return nil
}

func (b *benchRun) loadItems(ctx context.Context) (*loadResult, error) {
	total, batch := b.keySpace.NumPreloaded(), uint64(min(loadBatchItems, max(1, loadBatchBytes/(b.flags.valueBytes+1))))
	bar := b.env.NewProgress("loading items", int64(total), false)
	defer bar.Finish()
	began := time.Now()
	var next, stored atomic.Uint64
	group, ctx := errgroup.WithContext(ctx)
	for range loadWorkers {
		group.Go(func() error {
			for {
				from := next.Add(batch) - batch
				if from >= total {
					return nil
				}
				to := min(from+batch, total)
				if err := b.loadBatch(ctx, from, to); err != nil {
					return fmt.Errorf("bench: failed to load items: %w", err)
				}
				done := stored.Add(to - from)
				bar.SetRows(int64(done), int(done))
			}
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	took := time.Since(began).Seconds()
	return &loadResult{Items: total, Seconds: took, PerSecond: float64(total) / max(took, 1e-9)}, nil
}

// loadBatch writes the items in [from, to) and retries failed writes with backoff.
func (b *benchRun) loadBatch(ctx context.Context, from, to uint64) error {
	batch := make([]client.PutItem, 0, to-from)
	for i := from; i < to; i++ {
		batch = append(batch, client.PutItem{Key: toClientKey(b.keySpace.Key(i)), Value: b.values.InitialValue(i)})
	}
	deadline := time.Now().Add(loadRetryTimeout)
	delays := backoff.Policy{Min: minLoadBackoff, Max: maxLoadBackoff}.Start()
	for isFirst := true; ; isFirst = false {
		delay := delays.Next()
		err := b.prepareBatch(ctx, batch, isFirst)
		if err == nil {
			batch, err = b.putBatch(ctx, batch)
		}
		if err == nil || errors.Is(err, client.ErrInvalidArgument) || ctx.Err() != nil {
			return err
		}
		if time.Now().Add(delay).After(deadline) || !workers.Sleep(ctx, delay) {
			return err
		}
	}
}

// putBatch writes a batch once. It returns the items that failed and the last error.
func (b *benchRun) putBatch(ctx context.Context, batch []client.PutItem) (failed []client.PutItem, err error) {
	for k, o := range b.clients[0].BatchPut(ctx, b.bucket.Name, batch, b.writeOpts...) {
		if o.Err != nil {
			failed, err = append(failed, batch[k]), o.Err
		}
	}
	return failed, err
}

// prepareBatch reads the causal contexts of a batch's items if they may already exist in a bucket that
// keeps siblings, so that the writes replace the existing versions instead of adding siblings.
func (b *benchRun) prepareBatch(ctx context.Context, batch []client.PutItem, isFirst bool) error {
	// Skip the read if the writes cannot create siblings. That holds if the bucket does not keep
	// siblings. It also holds on the first attempt to write the batch to a bucket that this
	// benchmark created, because the items cannot exist yet.
	if b.bucket.Conflict != client.ConflictSiblings || b.createdBucket && isFirst {
		return nil
	}
	keys := make([]client.Key, len(batch))
	for k := range batch {
		keys[k] = batch[k].Key
	}
	for k, o := range b.clients[0].BatchGet(ctx, b.bucket.Name, keys, b.readOpts...) {
		if o.Err != nil {
			return o.Err
		}
		batch[k].Context = o.Result.Context
	}
	return nil
}

func toClientKey(k bench.Key) client.Key { return client.Key{Partition: k.Partition, Sort: k.Sort} }
