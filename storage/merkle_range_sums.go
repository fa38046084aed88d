package storage

import (
	"context"
	"errors"
	"slices"

	"github.com/starling-db/starling/internal/base/invariants"
	"github.com/starling-db/starling/internal/protocol/merkle"
)

const (
	defaultMaxChunkItems = 1024
	// maxChunkScanBytes ends a chunk of large records early, because its scan holds the latch.
	maxChunkScanBytes = 1 << 20
	// maxRangeScanBytes is the approximate limit on the reads of one SumRanges or DivideRange call.
	maxRangeScanBytes = 16 << 20
)

// KeyRange is the range of keys (After, Through] in one Merkle leaf. A bound is a range key without
// the two bytes of the leaf number, and need not belong to an item. An empty bound is the edge of
// the leaf. If both bounds are set, After must be less than Through.
type KeyRange struct {
	Bucket         uint64
	Leaf           int
	After, Through string
}

// IsWholeLeaf reports whether the range has no bounds.
func (r KeyRange) IsWholeLeaf() bool { return r.After == "" && r.Through == "" }

func (r KeyRange) leafID() leafID { return leafID{r.Bucket, uint16(r.Leaf)} }

// ItemKeyBounds returns the bounds in the encoding of LeafItem.Key. through is nil for the last
// possible leaf.
func (r KeyRange) ItemKeyBounds() (after, through []byte) {
	lower, upper := LeafRange{Bucket: r.Bucket, First: r.Leaf, Last: r.Leaf}.bounds(itemPrefix)
	if r.Through != "" {
		upper = slices.Concat(lower, []byte(r.Through))
	}
	return slices.Concat(lower[1:], []byte(r.After)), slices.Concat(upper[1:])
}

// dbBounds returns the database key range [lower, upper) of the items in r.
func (r KeyRange) dbBounds() (lower, upper []byte) {
	lower, upper = LeafRange{Bucket: r.Bucket, First: r.Leaf, Last: r.Leaf}.bounds(itemPrefix)
	if r.Through != "" {
		upper = slices.Concat(lower, []byte(r.Through), []byte{0})
	}
	return slices.Concat(lower, []byte(r.After), []byte{0}), upper
}

// MaxChunkItems returns the number of items above which a leaf is worth dividing.
func (mt *MerkleTrees) MaxChunkItems() int64 { return int64(mt.engine.opts.MaxChunkItems) }

// SumRanges returns the sums of the items in the ranges, and the bytes that it read. Each sum is
// atomic. The result covers only the first ranges if the call reached its limit on reads, or a leaf
// cannot be divided. Unless nothing was read, another call continues the work.
func (mt *MerkleTrees) SumRanges(ctx context.Context, ranges []KeyRange) (sums []Leaf, read int, err error) {
	if err := mt.engine.enterOp(); err != nil {
		return nil, 0, err
	}
	defer mt.engine.ops.exit()
	v := leafDivider{engine: mt.engine}
	for i, r := range ranges {
		if r.IsWholeLeaf() {
			sums = append(sums, mt.engine.merkleLeaves.get(r.leafID()))
			continue
		}
		err = v.withChunks(ctx, r, func(d *dividedLeaf) { sums = append(sums, d.sum(r)) })
		if len(sums) == i {
			break
		}
	}
	return sums, v.read, err
}

// DivideRange divides r into at most n consecutive parts, each of one or more whole chunks. It
// returns no parts in the cases in which SumRanges returns no sum.
func (mt *MerkleTrees) DivideRange(ctx context.Context, r KeyRange, n int) (parts []KeyRange, read int, err error) {
	if err := mt.engine.enterOp(); err != nil {
		return nil, 0, err
	}
	defer mt.engine.ops.exit()
	v := leafDivider{engine: mt.engine}
	err = v.withChunks(ctx, r, func(d *dividedLeaf) {
		from, to := d.span(r)
		part := r
		for chunks := range slices.Chunk(d.chunks[from:to], (to-from+n-1)/n) {
			part.Through = chunks[len(chunks)-1].through
			parts = append(parts, part)
			part.After = part.Through
		}
		if invariants.Enabled && part.Through != r.Through {
			invariants.Failf("the parts of a key range end at %x instead of %x", part.Through, r.Through)
		}
	})
	return parts, v.read, err
}

// VerifyRange checks the sum of r against its items. Only if the sum is wrong does it recount the
// whole leaf, and report whether the leaf was wrong too. Concurrent writes do not affect the result.
func (mt *MerkleTrees) VerifyRange(ctx context.Context, r KeyRange) (corrected bool, err error) {
	e, k := mt.engine, r.leafID()
	if err := e.enterOp(); err != nil {
		return false, err
	}
	defer e.ops.exit()
	if !r.IsWholeLeaf() {
		drift, err := mt.rangeDrift(ctx, r)
		if err != nil || drift == (Leaf{}) {
			return false, err
		}
		if err := e.lockStripes(ctx, k.stripe()); err != nil {
			return false, err
		}
		e.chunks.discard(k)
		e.stripes.unlock(k.stripe())
	}
	stats, err := mt.recount(ctx, LeafRange{Bucket: r.Bucket, First: r.Leaf, Last: r.Leaf}, noThrottle)
	return stats.CorrectedLeaves > 0, err
}

// rangeDrift returns the cached sum of r minus the sum of its items, or zero if no sum is cached.
func (mt *MerkleTrees) rangeDrift(ctx context.Context, r KeyRange) (Leaf, error) {
	e, k := mt.engine, r.leafID()
	if err := e.lockStripes(ctx, k.stripe()); err != nil {
		return Leaf{}, err
	}
	d := e.chunks.stripes[k.stripe()][k]
	if d == nil || d.missingBound(r) != "" {
		e.stripes.unlock(k.stripe())
		return Leaf{}, nil
	}
	drift := d.sum(r)
	snapshot := dbOf(e).NewSnapshot()
	e.stripes.unlock(k.stripe())
	lower, upper := r.dbBounds()
	err := forEachRecordIn(ctx, e, snapshot, lower, upper, false, func(key, value []byte) (bool, error) {
		if rec, err := decodeRecord(key, value); err == nil && !rec.quarantined {
			drift = drift.minus(leafDeltaForItem(key, rec.state.Digest()))
		}
		return true, nil
	})
	return drift, errors.Join(err, snapshot.Close())
}

// leafDivider creates the chunks that one call needs.
type leafDivider struct {
	engine *engine
	read   int // bytes read for new chunks
	next   int // the index from which to look for an oversized chunk in the current leaf
}

// capacity returns the memory limit of all chunks.
func (v *leafDivider) capacity() int64 { return v.engine.opts.CacheBytes / 4 }

// withChunks splits chunks until r consists of whole, small chunks, and then calls use with the
// latch held. It releases the latch after each split. It returns without calling use if it reaches
// the limit on reads, or cannot end a chunk at a bound of r.
func (v *leafDivider) withChunks(ctx context.Context, r KeyRange, use func(*dividedLeaf)) error {
	e, k := v.engine, r.leafID()
	v.next = 0
	for first := true; v.read < maxRangeScanBytes; first = false {
		if err := e.chunks.evict(ctx, e, k, v.capacity()); err != nil {
			return err
		}
		if err := e.lockStripes(ctx, k.stripe()); err != nil {
			return err
		}
		d := e.chunks.get(k, e.merkleLeaves.get(k))
		if first && r.After == "" {
			e.chunks.removeEmpty(d)
		}
		more, err := v.splitNext(ctx, d, r)
		if err == nil && !more && d.missingBound(r) == "" {
			use(d)
		}
		e.stripes.unlock(k.stripe())
		if err != nil || !more {
			return err
		}
	}
	return nil
}

// splitNext takes one step of withChunks, and reports whether another may be needed.
func (v *leafDivider) splitNext(ctx context.Context, d *dividedLeaf, r KeyRange) (more bool, err error) {
	if d.size >= v.capacity() {
		return false, nil
	}
	if bound := d.missingBound(r); bound != "" {
		r.Through = bound
		return v.split(ctx, d, d.find([]byte(bound)), r)
	}
	from, to := d.span(r)
	for i := max(from, v.next); i < to; i++ {
		if d.chunks[i].sum.Items > int64(v.engine.opts.MaxChunkItems) {
			v.next = i + 1
			r.Through = d.chunks[i].through
			_, err := v.split(ctx, d, i, r)
			return true, err
		}
	}
	return false, nil
}

// split reads the first items of chunk i, at most up to r.Through, and makes them a chunk of their
// own. A chunk normally ends at a key that is chosen by its hash, so replicas choose the same bounds.
//
// split reports false if it meets a corrupt record, whose share of the sum is unknown.
func (v *leafDivider) split(ctx context.Context, d *dividedLeaf, i int, r KeyRange) (ok bool, err error) {
	e := v.engine
	r.After = ""
	if i > 0 {
		r.After = d.chunks[i-1].through
	}
	maxItems := int64(e.opts.MaxChunkItems)
	head := chunk{through: r.Through}
	read := len(r.Through) // nonzero for an empty chunk too, because it signals progress
	corrupt := false
	lower, upper := r.dbBounds()
	err = forEachRecordIn(ctx, e, dbOf(e), lower, upper, false, func(key, value []byte) (bool, error) {
		read += len(key) + len(value)
		rec, err := decodeRecord(key, value)
		if err != nil {
			corrupt = true
			e.corruptKeys.add(key)
			return false, nil
		}
		if !rec.quarantined {
			head.sum = head.sum.plus(leafDeltaForItem(key, rec.state.Digest()))
		}
		isBound := merkle.HashItem(key, nil).A%uint64(maxItems/2) == 0
		if isBound || head.sum.Items >= maxItems || read >= maxChunkScanBytes {
			head.through = string(key[leafKeySize:])
			return false, nil
		}
		return true, nil
	})
	if err != nil || corrupt || head.through == d.chunks[i].through {
		return false, err
	}
	v.read += read
	e.chunks.split(d, i, head)
	return true, nil
}
