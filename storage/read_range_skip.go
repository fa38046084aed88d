package storage

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/starling-db/starling/internal/base/invariants"
	"github.com/starling-db/starling/internal/protocol/deadspan"
)

const (
	// maxSkippedRecords and maxSkippedBytes bound the dead records that one call reads. The page then
	// ends with the next item, dead or not, so that the caller can resume after it.
	maxSkippedRecords = 16 << 10
	maxSkippedBytes   = 16 << 20
	// deadFillTimeout bounds the wait for the latch that a fill of the deadCache needs.
	deadFillTimeout = 50 * time.Millisecond
)

// skipReader reads the part of a page in which dead items are replaced by spans.
type skipReader struct {
	*pageReader
	opts deadspan.Options
	dir  deadspan.Direction

	position []byte     // the bound up to which the keys are in the page or in run
	run      deadRun    // the dead keys since the last item
	growing  *deadChunk // the last chunk of run, unless that chunk is from the cache
	runCost  int        // the cost of the part of run that was not cached
	toCache  []deadChunks

	skippedRecords, skippedBytes int
}

// skipDead reads the keys before opts.Until, and returns the rest of bounds.
func (p *pageReader) skipDead(ctx context.Context, bounds keyRange, opts deadspan.Options) (rest keyRange, err error) {
	r := &skipReader{pageReader: p, opts: opts, dir: deadspan.Direction{Reverse: p.req.Reverse}}
	prefix := bucketPrefix(itemPrefix, p.req.Bucket)
	// The bounds of a span must be nonempty range keys.
	if len(p.req.Start) == 0 {
		bounds.lower = slices.Concat(prefix, []byte{0})
	}
	if len(p.req.End) == 0 {
		if p.req.Reverse {
			return bounds, nil
		}
		// No short key follows all items, so those with the last token are not skipped.
		if len(opts.Until) == 0 {
			opts.Until = bytes.Repeat([]byte{0xff}, 8)
		}
	}
	if len(opts.Until) > 0 {
		until := slices.Concat(prefix, opts.Until)
		near, far := r.dir.Ends(bounds.lower, bounds.upper)
		rest = bounds.intersect(r.between(until, far))
		bounds = bounds.intersect(r.between(near, until))
	}
	switch {
	case bounds.empty():
	case hasOneToken(bounds) && !p.req.Standing.HasVoidVotes(): // a cached span may rest on votes that are now void
		err = r.readCached(ctx, bounds)
	default:
		err = r.read(ctx, bounds, nil)
	}
	p.page.Skipped.Cutoff = r.opts.Cutoff
	return rest, err
}

func hasOneToken(r keyRange) bool {
	return len(r.lower) >= minItemKeySize && bytes.HasPrefix(r.upper, r.lower[:minItemKeySize])
}

func (r *skipReader) between(near, far []byte) keyRange {
	lower, upper := r.dir.Ends(near, far)
	return keyRange{lower, upper}
}

// readCached is like read, but uses and fills the deadCache. The keys must share one token.
func (r *skipReader) readCached(ctx context.Context, bounds keyRange) error {
	cache := r.engine.deadCache
	stripe := r.noteStripe(bounds.lower)
	cached, watch := cache.watch(stripe, bounds)
	defer watch.close()
	// An earlier read may have brought another owner's higher cutoff. Going back to a lower one
	// would make the chunks unusable.
	for _, c := range cached {
		r.opts.Cutoff = max(r.opts.Cutoff, c.cutoff)
	}
	if invariants.Enabled && len(cached) > 0 {
		assertShardMatchesRecords(watch.shard, dbOf(r.engine), bounds, r.opts)
	}
	if r.dir.Reverse {
		slices.Reverse(cached)
	}
	err := r.read(ctx, bounds, cached)
	if len(r.toCache) == 0 {
		return err
	}
	// Fill the cache even if the read timed out, so that a retry gets further.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), deadFillTimeout)
	defer cancel()
	if r.engine.stripes.lock(ctx, stripe) == nil {
		cache.fill(watch, r.toCache)
		r.engine.stripes.unlock(stripe)
		cache.evict()
	}
	return err
}

// read scans the keys in bounds that no usable chunk covers.
func (r *skipReader) read(ctx context.Context, bounds keyRange, cached []*deadChunk) (err error) {
	it, err := dbOf(r.engine).NewIterWithContext(ctx,
		&pebble.IterOptions{LowerBound: bounds.lower, UpperBound: bounds.upper})
	if err != nil {
		return r.engine.readError(bounds.lower, err)
	}
	defer func() {
		r.endRun()
		if closeErr := closeIterator(r.engine, it); err == nil && closeErr != nil {
			err = r.engine.readError(bounds.lower, closeErr)
		}
	}()
	start, end := r.dir.Ends(bounds.lower, bounds.upper)
	r.position = start
	for _, c := range cached {
		chunk := c.forRead(bounds, r.opts)
		if chunk == nil {
			continue
		}
		near, far := r.dir.Ends(chunk.lower, chunk.upper)
		if err := r.scanTo(ctx, it, near); err != nil || !r.page.Exhausted {
			return err
		}
		r.extendRun(near, deadspan.Summary{}, 1)
		r.run = append(r.run, chunk)
		r.growing = nil
		r.position = far
	}
	return r.scanTo(ctx, it, end)
}

// scanTo reads the records from r.position to end, or until the page is full. The iterator's bounds
// keep it from stepping over the Pebble tombstones in the next cached chunk.
func (r *skipReader) scanTo(ctx context.Context, it *pebble.Iterator, end []byte) error {
	if !r.dir.Before(r.position, end) {
		return nil
	}
	it.SetBounds(r.dir.Ends(r.position, end))
	first, next := it.First, it.Next
	if r.dir.Reverse {
		first, next = it.Last, it.Prev
	}
	for ok := first(); ok; ok = next() {
		before, after := r.dir.Around(it.Key())
		r.noteGap(it, before)
		err := cmp.Or(r.visit(ctx, it, after), ctx.Err())
		if err != nil || !r.page.Exhausted {
			return err
		}
	}
	if err := it.Error(); err != nil {
		return r.engine.readError(r.position, err)
	}
	r.noteGap(it, end)
	return ctx.Err()
}

// noteGap adds the empty range up to end to the run if the iterator took many steps to cross it.
// Purged items leave Pebble tombstones until a compaction removes them.
func (r *skipReader) noteGap(it *pebble.Iterator, end []byte) {
	if steps := r.countSteps(it); steps >= r.engine.deadCache.minCost {
		r.extendRun(end, deadspan.Summary{}, steps)
	}
}

// visit skips or returns the iterator's record. after is the bound that follows its key.
func (r *skipReader) visit(ctx context.Context, it *pebble.Iterator, after []byte) error {
	item, size, err := r.load(ctx, it)
	if err != nil || !r.page.Exhausted {
		return err
	}
	summary, dead := deadspan.Summarize(item.Key, item.State, item.StoredWithoutVote, r.opts.AsOf, r.opts.Cutoff)
	withinBudget := r.skippedRecords < maxSkippedRecords && r.skippedBytes < maxSkippedBytes
	if dead && withinBudget {
		r.skippedRecords++
		r.skippedBytes += size
		r.extendRun(after, summary, 1)
		return nil
	}
	r.endRun()
	r.add(item, size)
	r.position = after
	r.page.Exhausted = withinBudget
	return nil
}

// extendRun adds the keys from r.position to end to the run.
func (r *skipReader) extendRun(end []byte, summary deadspan.Summary, cost int) {
	chunk := deadChunk{keyRange: r.between(r.position, end), summary: summary, cutoff: r.opts.Cutoff, cost: cost}
	if chunk.empty() {
		return
	}
	r.position = end
	r.runCost += cost
	if r.growing != nil && r.growing.cost+cost <= deadChunkCost {
		r.growing.absorb(&chunk)
		return
	}
	r.growing = new(chunk)
	r.run = append(r.run, r.growing)
}

// endRun adds the run's span to the page, and starts a new run.
func (r *skipReader) endRun() {
	if span, ok := r.run.span(r.dir, r.opts.Bisect); ok {
		r.page.Skipped.Spans = append(r.page.Skipped.Spans, span)
		r.size += int64(len(span.Start) + len(span.End) + len(span.Split) + len(span.Digest))
	}
	if r.runCost >= r.engine.deadCache.minCost {
		r.toCache = append(r.toCache, r.run.coalesce(r.dir))
	}
	r.run = r.run[:0]
	r.growing = nil
	r.runCost = 0
}
