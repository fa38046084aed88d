package storage

import (
	"context"
	"slices"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/protocol/index"
)

// addOverflowItems adds the items that have an overflow entry to a page of stored entries. exhausted says
// whether the page reaches the end of its range, before and afterward. Errors of the iterator stay in it.
//
// A query returns an item only at its first matching entry, so the page needs only the first entry of each
// value. The overflow entries come from the same iterator as the page. An item that crosses a limit during
// the read is therefore in one or the other.
func (r *indexReader) addOverflowItems(ctx context.Context, exhausted bool) (bool, error) {
	overflow := index.OverflowRange()
	r.it.SetBounds(slices.Concat(r.ix.prefix, overflow.Start), slices.Concat(r.ix.prefix, overflow.End))
	for i, ok := 0, r.it.First(); ok && ctx.Err() == nil; i, ok = i+1, r.it.Next() {
		workers.YieldPeriodically(i)
		rangeKey, item, err := r.readItem(r.it.Key())
		if err != nil {
			return false, err
		}
		if r.asOf != 0 && r.isExpired(item) {
			continue
		}
		add := func(value []byte) {
			if entry := r.ix.definition.FirstEntry(value, rangeKey, r.entryRange); entry != nil {
				exhausted = r.insert(entry, exhausted)
			}
		}
		for _, v := range item.state.Versions {
			add(v.Value)
		}
		if lock := item.state.Lock(); lock != nil && lock.Pending != nil {
			add(lock.Pending.Value)
		}
	}
	return exhausted, nil
}

// insert adds an entry to the page, and drops the last entries if the page then exceeds its limits. It
// reports whether the page still reaches the end of its range.
func (r *indexReader) insert(entry []byte, exhausted bool) bool {
	i, found := slices.BinarySearchFunc(r.entries, entry, r.entryRange.Compare)
	if found || i == len(r.entries) && !exhausted { // the page must not skip the entries before this one
		return exhausted
	}
	r.entries = slices.Insert(r.entries, i, entry)
	r.size += indexKeySize + len(entry)
	for len(r.entries) > 1 {
		last := len(r.entries) - 1
		sizeWithoutLast := r.size - indexKeySize - len(r.entries[last])
		if last < r.limit && sizeWithoutLast < r.maxBytes {
			break
		}
		r.entries, r.size, exhausted = r.entries[:last], sizeWithoutLast, false
	}
	return exhausted
}
