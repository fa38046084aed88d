package bulkcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/base/backoff"
	"github.com/starling-db/starling/internal/base/workers"
)

const (
	// minBackoff and maxBackoff bound the exponential backoff between retries.
	minBackoff = 200 * time.Millisecond
	maxBackoff = 2 * time.Second
)

// storeBatch writes a batch of either puts or deletes, and records the outcome of each row. It returns an
// error only if ctx is canceled, if a table or a full bucket refuses writes, or if no row was stored and
// a temporary error outlasted the retries.
func (i *importer) storeBatch(ctx context.Context, batch []row) error {
	items := make([]client.PutItem, len(batch))
	for n := range batch {
		items[n] = batch[n].item
	}
	var outcomes []client.PutOutcome
	if batch[0].isDelete {
		outcomes = i.deleteWithRetry(ctx, items)
	} else {
		outcomes = i.putWithRetry(ctx, items, !i.keepLatestOnly)
	}
	replaced := 0
	if i.replacesSiblings && !batch[0].isDelete {
		replaced = i.replaceSiblings(ctx, items, outcomes)
	}
	i.storeSiblings(ctx, batch, outcomes)
	var lastErr, refusal error
	stored, deleted, collapsed, unindexed := 0, 0, 0, 0
	for n, o := range outcomes {
		switch {
		case o.Err == nil && batch[n].isDelete:
			deleted++
			i.finishRow(batch[n], nil, false)
		case o.Err == nil:
			stored++
			if batch[n].isUnindexed {
				unindexed++
			}
			if batch[n].siblingsDropped {
				collapsed++
			}
			i.finishRow(batch[n], nil, false)
		case i.isRefusedByTable(items[n], o.Err), errors.Is(o.Err, client.ErrBucketQuota):
			refusal = o.Err
			i.finishRow(batch[n], nil, true)
		case isPermanent(o.Err):
			i.finishRow(batch[n], o.Err, false)
		case ctx.Err() != nil:
			i.finishRow(batch[n], nil, true) // the caller reports the cancellation
		default:
			lastErr = o.Err
			i.finishRow(batch[n], o.Err, true)
		}
	}
	i.recordBatch(stored, deleted, replaced, collapsed, unindexed)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if refusal != nil {
		return fmt.Errorf("import stopped: %w", refusal)
	}
	if lastErr != nil && stored+deleted == 0 {
		return fmt.Errorf("import stopped: %w", lastErr)
	}
	return nil
}

// storeSiblings writes the additional values of each exported item as siblings of its first value.
// It writes an item's values one at a time to preserve their order.
func (i *importer) storeSiblings(ctx context.Context, batch []row, outcomes []client.PutOutcome) {
	for k := 0; ; k++ {
		var indexes []int
		var items []client.PutItem
		for n := range batch {
			if outcomes[n].Err == nil && k < len(batch[n].siblings) {
				indexes, items = append(indexes, n), append(items, batch[n].siblings[k])
			}
		}
		if len(items) == 0 {
			return
		}
		for j, o := range i.putWithRetry(ctx, items, false) {
			outcomes[indexes[j]] = o
		}
	}
}

// isPermanent reports whether a request that failed with err would fail again if retried.
func isPermanent(err error) bool { return errors.Is(err, client.ErrInvalidArgument) }

// isRefusedByTable reports whether err means that a table accepts no native writes, as when it has a
// stream. The item has been checked against the schema, so only its size or TTL could be at fault.
func (i *importer) isRefusedByTable(item client.PutItem, err error) bool {
	if i.flags.tableSchema == nil || item.TTL != 0 {
		return false
	}
	return isPermanent(err) && !errors.Is(err, client.ErrValueTooLarge)
}

// putWithRetry retries writes until each item is stored or permanently rejected, or --retry-timeout
// expires. The client's own retries give up sooner, because an interactive caller wants to learn
// quickly that a quorum is unavailable. A bulk import should instead wait for busy or restarting
// nodes.
//
// If stopAtSiblingLimit is false, it also retries that error. After an item has been replaced, the error
// only means that a replica is lagging.
func (i *importer) putWithRetry(
	ctx context.Context, items []client.PutItem, stopAtSiblingLimit bool,
) []client.PutOutcome {
	outcomes := make([]client.PutOutcome, len(items))
	for n := range items {
		items[n].RequestID = client.RequestID{}
	}
	opts := append(slices.Clone(i.opts.write), client.WithAttempt(client.RetryAttempt))
	write := i.client.BatchPut
	if i.setsCounters { // both calls replace a counter, but only BatchSet takes the level of the read
		write, opts = i.client.BatchSet, append(opts, client.R(i.opts.readLevel))
	}
	i.retry(ctx, len(items), func(indexes []int) {
		pending := make([]client.PutItem, len(indexes))
		for k, n := range indexes {
			pending[k] = items[n]
		}
		for k, o := range write(ctx, i.flags.bucket, pending, opts...) {
			outcomes[indexes[k]] = o
			items[indexes[k]].RequestID = idForRetry(pending[k].RequestID, o.Err)
		}
	}, func(n int) error {
		if stopAtSiblingLimit && errors.Is(outcomes[n].Err, client.ErrTooManySiblings) {
			return nil
		}
		return outcomes[n].Err
	})
	return outcomes
}

// getWithRetry reads items with the same retry policy as putWithRetry. A stale result is good enough: as after a set,
// the values that it lacks remain as siblings.
func (i *importer) getWithRetry(ctx context.Context, keys []client.Key) []client.GetOutcome {
	outcomes := make([]client.GetOutcome, len(keys))
	i.retry(ctx, len(keys), func(indexes []int) {
		pending := make([]client.Key, len(indexes))
		for k, n := range indexes {
			pending[k] = keys[n]
		}
		for k, o := range i.client.BatchGet(ctx, i.flags.bucket, pending, i.opts.read...) {
			outcomes[indexes[k]] = o
		}
	}, func(n int) error { return outcomes[n].Err })
	return outcomes
}

// retry processes n items, which it identifies by the indexes 0 to n-1. It first calls attempt with
// all indexes. It then retries the items that failed temporarily, with backoff, until
// --retry-timeout expires. failure must return the latest error of the item with the given index.
func (i *importer) retry(ctx context.Context, n int, attempt func(indexes []int), failure func(n int) error) {
	indexes := make([]int, n)
	for k := range indexes {
		indexes[k] = k
	}
	deadline := time.Now().Add(i.flags.retryTimeout)
	delays := backoff.Policy{Min: minBackoff, Max: maxBackoff}.Start()
	for chunkRows := n; len(indexes) > 0; {
		delay := delays.Next()
		for chunk := range slices.Chunk(indexes, chunkRows) {
			if attempt(chunk); time.Now().After(deadline) {
				break
			}
		}
		// The batchSizer may have made the batch too large to succeed, so retry in chunks of the
		// initial batch size.
		chunkRows = i.flags.batchSize
		indexes = slices.DeleteFunc(indexes, func(n int) bool {
			// Stop retrying the items that succeeded, failed permanently or were denied permission.
			// A permission error does not count as permanent, because the row itself is valid and a
			// resumed import must try it again. The same holds for a full bucket.
			err := failure(n)
			return err == nil || isPermanent(err) || errors.Is(err, client.ErrPermission) ||
				errors.Is(err, client.ErrBucketQuota)
		})
		if len(indexes) > 0 && (time.Now().Add(delay).After(deadline) || !workers.Sleep(ctx, delay)) {
			return
		}
	}
}

// idForRetry returns the request ID with which to repeat a write that was sent with id, or zero if the client
// should generate one. Only a write that may have taken effect keeps its ID, because retries cost more.
func idForRetry(id client.RequestID, err error) client.RequestID {
	e, ok := errors.AsType[*client.Error](err)
	if ok && e.Is(client.ErrTooOld) && e.Metadata["unproven"] == "" {
		return client.RequestID{} // the same ID would fail again
	}
	if ok && id.IsZero() && e.Is(client.ErrOutcomeUnknown) {
		return e.RequestID
	}
	return id
}

// replaceSiblings makes the imported value the only version of each stored item, and returns the
// number of items in which it replaced other versions. It reads each item back. If the item has
// siblings, it writes the value again with the causal context of that read. The same rewrite stores
// an item whose first write failed at the sibling limit.
//
// The read is normally skipped if the put's response has OnlyVersion set, which means that a read
// quorum saw no other version. A Versions count of 1 in the response is not enough: it comes from
// one replica, which may have missed an earlier write. Reading before the put would not work
// either, because a write between the read and the put would become a sibling.
func (i *importer) replaceSiblings(ctx context.Context, items []client.PutItem, outcomes []client.PutOutcome) int {
	var indexes []int
	var keys []client.Key
	for n, o := range outcomes {
		mayHaveSiblings := o.Err == nil && (!o.Written.OnlyVersion || i.opts.alwaysReadBack)
		if mayHaveSiblings || errors.Is(o.Err, client.ErrTooManySiblings) {
			indexes, keys = append(indexes, n), append(keys, items[n].Key)
		}
	}
	var rewrites []client.PutItem
	var origins, unreadable []int
	for k, o := range i.getWithRetry(ctx, keys) {
		switch {
		case errors.Is(o.Err, client.ErrPermission):
			unreadable = append(unreadable, indexes[k])
		case o.Err != nil:
			outcomes[indexes[k]] = client.PutOutcome{Err: o.Err}
		// A read omits expired siblings, so also check the version count that the put reported.
		case o.Result.Siblings() || foundSiblings(outcomes[indexes[k]]):
			rewrites = append(rewrites, client.PutItem{
				Key: keys[k], Value: items[indexes[k]].Value, TTL: items[indexes[k]].TTL, Context: o.Result.Context,
			})
			origins = append(origins, indexes[k])
		}
	}
	replaced := i.overwriteWithoutReading(ctx, items, unreadable, outcomes)
	for k, o := range i.putWithRetry(ctx, rewrites, false) {
		outcomes[origins[k]] = o
		if o.Err == nil {
			replaced++
		}
	}
	return replaced
}

// foundSiblings reports whether a put found other versions of its item.
func foundSiblings(o client.PutOutcome) bool {
	return errors.Is(o.Err, client.ErrTooManySiblings) || o.Written.Versions > 1
}

// maxConcurrentOverwrites limits the concurrent Set requests of one overwriteWithoutReading call.
const maxConcurrentOverwrites = 16

// overwriteWithoutReading removes siblings when the user has write permission but no read permission.
// It rewrites the items at the given indexes with Client.Set, which makes the node read each item's
// causal context on the user's behalf.
func (i *importer) overwriteWithoutReading(
	ctx context.Context, items []client.PutItem, indexes []int, outcomes []client.PutOutcome,
) (replaced int) {
	errs := make([]error, len(indexes))
	i.retry(ctx, len(indexes), func(pending []int) {
		var group errgroup.Group
		group.SetLimit(maxConcurrentOverwrites)
		for _, k := range pending {
			item, opts := &items[indexes[k]], append(slices.Clone(i.opts.write), client.R(i.opts.readLevel))
			if item.TTL != 0 {
				opts = append(opts, client.TTL(item.TTL))
			}
			group.Go(func() error {
				_, errs[k] = i.client.Set(ctx, i.flags.bucket, item.Key, item.Value, opts...)
				return nil
			})
		}
		_ = group.Wait() // errs holds the errors
	}, func(k int) error { return errs[k] })
	for k, n := range indexes {
		if errs[k] == nil && foundSiblings(outcomes[n]) {
			replaced++
		}
		outcomes[n].Err = errs[k]
	}
	return replaced
}
