package storage

import (
	"context"
	"slices"

	"github.com/starling-db/starling/internal/base/bufpool"
)

const (
	// maxContendedLatches is the number of latches at which a part stops growing if any other is busy.
	// Otherwise, a few large batches would hold nearly all latches.
	maxContendedLatches = 64
	// maxWaitsForLargerPart is the number of other writers that a batch lets finish before it settles for a
	// small part. A higher number saves commits, but lowers the parallelism.
	maxWaitsForLargerPart = 2
)

// latchedPart is the part of a batch whose latches are held.
type latchedPart struct {
	stripes []int // ascending
	items   []int // ascending positions in the batch, or nil if the part is the whole batch
}

// forEachPart calls apply, with latches held, for parts of a batch of n items until each item has been
// in one part. It stops at the first error. The items of one stripe, and thus of one Merkle leaf, are
// always in the same part. Without contention, the whole batch is one part.
//
// Any two batches of 150 items share about 20 stripes, so batches that waited for all their latches
// would run one at a time. A part is instead whatever is free, and no latch is held during a wait.
// Once the first part has begun, the end of ctx stops only the waits.
func (e *engine) forEachPart(ctx context.Context, n int, token func(int) uint64, apply func(latchedPart) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	remaining := sortedStripes(n, token)
	total := len(remaining)
	for len(remaining) > 0 {
		held, rest, err := e.lockSomeStripes(ctx, remaining)
		if err != nil {
			return err
		}
		if limit := e.opts.MaxLatchesPerPart; limit > 0 && len(held) > limit {
			e.stripes.unlock(held[limit:]...)
			held, rest = held[:limit], append(rest, held[limit:]...)
			slices.Sort(rest)
		}
		part := latchedPart{stripes: held}
		if len(held) < total {
			e.rarePaths.batchParts.Add(1)
			part.items = itemsInStripes(n, token, held)
		}
		err = apply(part)
		e.stripes.unlock(held...)
		if err != nil {
			return err
		}
		remaining = rest
		e.stripes.awaitLargerPart(ctx, remaining)
	}
	return nil
}

// awaitLargerPart waits for more of the given latches to become free, unless the free ones fill a part.
// Without it, a batch would end in a long series of commits of one or two items.
func (s *stripes) awaitLargerPart(ctx context.Context, indexes []int) {
	for range maxWaitsForLargerPart {
		numFree, lastBusy := 0, 0
		for _, i := range indexes {
			if len(s[i].latch) == 0 {
				numFree++
			} else {
				lastBusy = i
			}
		}
		if numFree >= min(len(indexes), maxContendedLatches) || s.lock(ctx, lastBusy) != nil {
			return
		}
		<-s[lastBusy].latch // unlike unlock, this keeps prefetched items valid
	}
}

// lockSomeStripes is like lockStripes, but acquires only the free latches, and waits only if there are
// none. It overwrites indexes.
func (e *engine) lockSomeStripes(ctx context.Context, indexes []int) (held, rest []int, err error) {
	if held, rest = e.stripes.lockFree(indexes); len(held) == 0 {
		// Latches are released in ascending order, so the holder of the last one has freed its others by
		// the time that this wait ends. Taking those out of order cannot deadlock, since it never waits.
		last := rest[len(rest)-1]
		if err := e.stripes.lock(ctx, last); err != nil {
			return nil, nil, err
		}
		held, rest = e.stripes.lockFree(rest[:len(rest)-1])
		held = append(held, last)
	}
	if err := e.Err(); err != nil {
		e.stripes.unlock(held...)
		return nil, nil, err
	}
	return held, rest, nil
}

// lockFree acquires those of the given latches that are free, subject to maxContendedLatches.
// held reuses the memory of indexes.
func (s *stripes) lockFree(indexes []int) (held, rest []int) {
	// Look ahead, because a part that met its first busy latch late would already hold hundreds.
	isContended := slices.ContainsFunc(indexes, func(i int) bool { return len(s[i].latch) > 0 })
	held = indexes[:0]
	for n, i := range indexes {
		if isContended && len(held) >= maxContendedLatches {
			return held, append(rest, indexes[n:]...)
		}
		select {
		case s[i].latch <- struct{}{}:
			held = append(held, i)
		default:
			rest = append(rest, i)
		}
	}
	return held, rest
}

// itemsInStripes returns the positions of those of n tokens that map to the given stripes.
func itemsInStripes(n int, token func(int) uint64, stripes []int) []int {
	var included [stripeCount]bool
	for _, stripe := range stripes {
		included[stripe] = true
	}
	items := make([]int, 0, len(stripes))
	for i := range n {
		if included[stripeIndex(token(i))] {
			items = append(items, i)
		}
	}
	return items
}

// gather returns the elements of all that belong to p. The caller passes them to scatter if it changes
// them, and then releases loan.
func gather[T any](p latchedPart, all []T, pool *bufpool.Lists[T]) (some []T, loan *bufpool.List[T]) {
	if p.items == nil {
		return all, nil
	}
	loan = pool.Get(len(p.items))
	for i, at := range p.items {
		loan.Items[i] = all[at]
	}
	return loan.Items, loan
}

var (
	putLists       bufpool.Lists[PutRequest]
	putResultLists bufpool.Lists[BatchPutResult]
	mergeLists     bufpool.Lists[MergeRequest]
	errorLists     bufpool.Lists[error]
)

// scatter copies the result of gather back into all.
func scatter[T any](p latchedPart, all, some []T) {
	for i, at := range p.items {
		all[at] = some[i]
	}
}
