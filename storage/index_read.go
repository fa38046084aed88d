package storage

import (
	"cmp"
	"context"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/protocol/deadspan"
	"github.com/starling-db/starling/internal/protocol/index"
)

const (
	// minGapCost is the number of examined records from which a gap is worth caching.
	minGapCost = 32
	// A page ends once the records that it has checked for expiration total maxExpiryCheckBytes. Each
	// counts as at least minExpiryCheckBytes.
	maxExpiryCheckBytes = 4 << 20
	minExpiryCheckBytes = 4 << 10
	// expiryMarginMillis is how long ago a value must have expired for a read to omit its entry. The
	// margin lets coordinators with slower clocks use the resulting gap.
	expiryMarginMillis = 1000
)

// indexReader reads one page of index entries.
type indexReader struct {
	store           *IndexStore
	ix              *localIndex
	entryRange      index.Range
	dir             deadspan.Direction
	limit, maxBytes int
	asOf            causal.HLC // see IndexStore.UnexpiredEntries
	expandsOverflow bool       // see addOverflowItems

	entries      [][]byte
	size         int // bytes in entries
	checkedBytes int // see maxExpiryCheckBytes

	it           *pebble.Iterator
	extraCost    uint64 // seeks and record lookups
	gapStart     []byte // the bound after the last entry of the page
	gapStartCost uint64
	found        indexGaps
}

// expiredBy returns the time by which a value must have expired for the reader to omit its entry.
func (r *indexReader) expiredBy() causal.HLC {
	return causal.NewHLC(max(r.asOf.Millis()-expiryMarginMillis, 0), 0)
}

// read fills the page, and reports whether it reached the end of bounds.
func (r *indexReader) read(ctx context.Context, bounds keyRange) (exhausted bool, err error) {
	e, cache := r.store.engine, &r.ix.gaps
	watch := cache.beginRead(bounds, r.asOf != 0)
	var itemErr error
	r.it, err = dbOf(e).NewIterWithContext(ctx, &pebble.IterOptions{LowerBound: bounds.lower, UpperBound: bounds.upper})
	if err == nil {
		exhausted = r.readParts(bounds, cache.partsToRead(watch, r.asOf))
		if r.expandsOverflow && r.ix.definition.HasWildcard() && r.it.Error() == nil {
			exhausted, itemErr = r.addOverflowItems(ctx, exhausted)
		}
		err = closeIterator(e, r.it)
	}
	if err != nil {
		cache.endRead(watch, nil)
		return false, e.readError(bounds.lower, err)
	}
	if r.dir.Reverse {
		slices.Reverse(r.found)
	}
	// The new gaps can contain cached ones, which a faster clock may have produced.
	for i := range r.found {
		g := &r.found[i]
		first, end := watch.initial.overlapping(g.keyRange)
		for _, cached := range watch.initial[first:end] {
			g.expiredBy = max(g.expiredBy, cached.expiredBy)
		}
	}
	cache.endRead(watch, r.found)
	return exhausted, cmp.Or(itemErr, ctx.Err())
}

// readParts visits the given parts of bounds. It leaves any error in the iterator.
func (r *indexReader) readParts(bounds keyRange, parts []keyRange) (exhausted bool) {
	first, next := r.it.First, r.it.Next
	if r.dir.Reverse {
		first, next = r.it.Last, r.it.Prev
		slices.Reverse(parts)
	}
	near, far := r.dir.Ends(bounds.lower, bounds.upper)
	r.gapStart = near
	for _, part := range parts {
		r.it.SetBounds(part.lower, part.upper)
		r.extraCost++
		for i, ok := 0, first(); ok; i, ok = i+1, next() {
			if r.asOf != 0 { // other reads load no records, and may hold a latch
				workers.YieldPeriodically(i)
			}
			if !r.visit(r.it.Key()) {
				return false
			}
		}
		if r.it.Error() != nil {
			return false
		}
	}
	r.endGap(far)
	return true
}

// visit adds an entry to the page or to the current gap. It returns false if the page has ended.
func (r *indexReader) visit(key []byte) bool {
	before, after := r.dir.Around(key)
	entry := before[indexKeySize:len(key):len(key)]
	if len(r.entries) >= r.limit || r.size >= r.maxBytes {
		r.endGap(before)
		return false
	}
	expired := r.asOf != 0 && r.hasExpired(key)
	more := r.checkedBytes < maxExpiryCheckBytes
	switch {
	case expired && more:
		return true
	case expired: // the caller needs this entry to resume after it
		r.endGap(after)
	default:
		r.endGap(before)
	}
	r.gapStart = after
	r.entries = append(r.entries, entry)
	r.size += len(key)
	return more
}

// endGap ends the current gap at bound, and keeps it if it was expensive to cross.
func (r *indexReader) endGap(bound []byte) {
	cost := r.it.Stats().InternalStats.PointCount + r.extraCost
	if cost-r.gapStartCost >= minGapCost && r.dir.Before(r.gapStart, bound) && len(r.found) < maxIndexGaps {
		lower, upper := r.dir.Ends(slices.Clone(r.gapStart), slices.Clone(bound))
		r.found = append(r.found, indexGap{keyRange: keyRange{lower, upper}, expiredBy: r.expiredBy()})
	}
	r.gapStartCost = cost
}

// readItem reads the item of the entry with the given database key. A corrupt key has an empty record.
func (r *indexReader) readItem(key []byte) (rangeKey []byte, _ record, _ error) {
	_, rangeKey, _ = r.ix.definition.SplitEntry(key[indexKeySize:])
	dbKey := slices.Concat(bucketPrefix(itemPrefix, r.ix.id.Bucket), rangeKey)
	if len(dbKey) < minItemKeySize {
		return nil, record{}, nil
	}
	item, err := r.store.items.readRecordAllowQuarantined(dbKey)
	return rangeKey, item, err
}

// hasExpired reports whether all values of an entry's item have expired. It returns false for a record
// that it cannot read, which leaves the decision to the coordinator's read of the item.
//
// It must read the record because entries hold no expiration time. If this replica has missed a touch,
// it omits a live item, but another replica in the query's quorum supplies the entry.
func (r *indexReader) hasExpired(key []byte) bool {
	_, record, err := r.readItem(key)
	size := max(record.state.Size(), minExpiryCheckBytes)
	r.checkedBytes += size
	if err != nil || !r.isExpired(record) {
		return false
	}
	r.extraCost += uint64(size / minExpiryCheckBytes)
	return true
}

func (r *indexReader) isExpired(item record) bool {
	return !item.quarantined && item.state.Lock() == nil && item.state.Live() && !item.state.LiveAt(r.expiredBy())
}

// UnexpiredEntries is like Entries, but may omit the entries of items whose local copy has expired by
// asOf. It reads the items' records, unless asOf is zero. A page can be short, but is empty only at the
// end of r.
func (is *IndexStore) UnexpiredEntries(
	ctx context.Context, id IndexID, r index.Range, limit int, asOf causal.HLC,
) (entries [][]byte, exhausted bool, err error) {
	if err := is.engine.enterOp(); err != nil {
		return nil, false, err
	}
	defer is.engine.ops.exit()
	is.engine.l0.countRangeRead(0)
	reader := indexReader{limit: limit, maxBytes: maxIndexPageBytes, asOf: asOf, expandsOverflow: true}
	return readIndexEntries(ctx, is, id, r.WithoutOverflow(), reader)
}
