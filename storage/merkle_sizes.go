package storage

import (
	"bytes"
	"context"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/base/invariants"
)

// Each Merkle leaf also holds the logical size of its items. The size changes in the same batch as
// the items, so it survives crashes, and recounts verify it. Replicas never compare sizes, because
// copies of one version differ in size once one of them has dropped its expired value.
//
// Releases up to 0.4 drop the size whenever they change a leaf, so a stored size is never stale. A
// leaf without a size is "uncounted" until a recount reads its items.

// sizedLeaf is a Merkle leaf with the sum of record.logicalBytes over its items, or a change to both.
type sizedLeaf struct {
	Leaf
	bytes int64
}

// uncountedBytes is the size with which an uncounted leaf is loaded. Writes add to it as usual, so
// that a recount can remove it like any other error while writes continue.
const uncountedBytes = -1 << 62

func (l sizedLeaf) isCounted() bool { return l.bytes > uncountedBytes/2 }

func (l sizedLeaf) plus(o sizedLeaf) sizedLeaf {
	return sizedLeaf{l.Leaf.plus(o.Leaf), l.bytes + o.bytes}
}
func (l sizedLeaf) minus(o sizedLeaf) sizedLeaf {
	return sizedLeaf{l.Leaf.minus(o.Leaf), l.bytes - o.bytes}
}

// A stored leaf ends with an optional trailer of 64 bits. If its top bit is clear, the trailer is the
// modification time. Otherwise it holds that time, rounded up to about nine minutes, and the size.
const (
	trailerHasSize  = 1 << 63
	trailerSizeBits = 40
	// trailerTimeShift is the number of low bits that the time loses. The rest lasts until the year 2109.
	trailerTimeShift = 35
	maxTrailerTime   = 1<<(63-trailerSizeBits) - 1
)

// encodeLeafTrailer returns the trailer of a leaf, or 0 if it needs none. It omits the size if that
// or the time is out of range, in which case the leaf is uncounted after a restart.
func encodeLeafTrailer(size int64, modifiedAt causal.HLC) uint64 {
	var coarseTime uint64
	if modifiedAt != 0 {
		coarseTime = uint64(modifiedAt-1)>>trailerTimeShift + 1
	}
	if size < 0 || size >= 1<<trailerSizeBits || coarseTime > maxTrailerTime {
		return min(uint64(modifiedAt), trailerHasSize-1)
	}
	return trailerHasSize | coarseTime<<trailerSizeBits | uint64(size)
}

func decodeLeafTrailer(trailer uint64) (size int64, modifiedAt causal.HLC) {
	if trailer&trailerHasSize == 0 {
		return uncountedBytes, causal.HLC(trailer)
	}
	coarseTime := trailer >> trailerSizeBits & maxTrailerTime
	return int64(trailer & (1<<trailerSizeBits - 1)), causal.HLC(coarseTime << trailerTimeShift)
}

// leafShare returns the amount that the record under dbKey, whose digest is given, adds to its leaf.
func (r *record) leafShare(dbKey []byte, digest causal.Digest) sizedLeaf {
	return sizedLeaf{leafDeltaForItem(dbKey, digest), r.logicalBytes(dbKey)}
}

// logicalBytes returns the length of an item's partition key, sort key and values. It is zero for a
// deleted item.
func (r *record) logicalBytes(dbKey []byte) int64 {
	if !slices.ContainsFunc(r.state.Versions, func(v causal.Version) bool { return !v.Tombstone }) {
		return 0
	}
	// Escaping adds a byte for each zero byte of a key. Each of the two terminators is a zero byte
	// and one more.
	escaped := dbKey[min(minItemKeySize, len(dbKey)):]
	keyBytes := len(escaped) - bytes.Count(escaped, []byte{escapeByte}) - 2
	if r.isSummary {
		return int64(keyBytes) + int64(r.omittedBytes)
	}
	return int64(keyBytes + valueBytes(r.state))
}

// oldLeafShare returns the amount that the stored record adds to its leaf.
//
// A write that skips reading the old values gets their length from the summary, or from the coordinator's
// description of the state that the write replaces (inferredBytes).
func (it *itemUpdate) oldLeafShare() sizedLeaf {
	if it.oldRecordInferred {
		return sizedLeaf{leafDeltaForItem(it.dbKey, it.oldDigest), int64(it.inferredBytes)}
	}
	return it.old.leafShare(it.dbKey, it.oldDigest)
}

// correction returns the change that removes drift, an error that was measured in a snapshot, from
// the current leaf.
func correction(current, drift sizedLeaf) sizedLeaf {
	change := sizedLeaf{}.minus(drift)
	if !drift.isCounted() && current.isCounted() {
		// The leaf was emptied after the snapshot, which reset its size to zero. That is right
		// unless the leaf omitted items.
		change.bytes = 0
		if drift.Leaf != (Leaf{}) {
			change.bytes = uncountedBytes
		}
	}
	return change
}

// reportSizeDrift reports a size that was wrong although the leaf covered the right items.
func (mt *MerkleTrees) reportSizeDrift(k leafID, drift sizedLeaf) {
	if drift.Leaf != (Leaf{}) || !drift.isCounted() {
		return
	}
	mt.engine.logger.Warn("corrected the size of a Merkle tree leaf",
		"bucket", k.bucket, "leaf", k.leaf, "excess_bytes", drift.bytes)
	if invariants.Enabled {
		invariants.Failf("the size of leaf %d of bucket %d was wrong by %d bytes", k.leaf, k.bucket, drift.bytes)
	}
}

// HasUncountedSizes reports whether the store has work for CountSizes.
func (mt *MerkleTrees) HasUncountedSizes() bool {
	return slices.ContainsFunc(mt.engine.merkleLeaves.occupancy.nonemptyBuckets(), func(bucket uint64) bool {
		return mt.engine.merkleLeaves.sumSizes(bucket, 0, LeafCount-1).uncountedItems > 0
	})
}

// CountSizes reads the items whose sizes Usage can only estimate, because a release up to 0.4 wrote
// their Merkle leaves. Writes continue meanwhile, and a later call resumes after an error or a
// restart. throttle is called as in Recount.
func (mt *MerkleTrees) CountSizes(ctx context.Context, throttle func(bytes int) error) error {
	if err := mt.engine.enterOp(); err != nil {
		return err
	}
	defer mt.engine.ops.exit()
	leaves := mt.engine.merkleLeaves
	for _, bucket := range leaves.occupancy.nonemptyBuckets() {
		for first, last := 0, 0; first < LeafCount; first = last + 1 {
			last = mt.scrubStepEnd(bucket, first)
			if leaves.sumSizes(bucket, first, last).uncountedItems == 0 {
				continue
			}
			if _, err := mt.recount(ctx, LeafRange{Bucket: bucket, First: first, Last: last}, throttle); err != nil {
				return err
			}
		}
	}
	return nil
}

// sizeSum is the sum of a range of one bucket's leaves.
type sizeSum struct {
	items        int64
	countedBytes int64
	// uncountedItems is the number of items in uncounted leaves. If it is positive, all such leaves
	// are between firstUncounted and lastUncounted, inclusive.
	uncountedItems                int64
	firstUncounted, lastUncounted int
}

// add adds a leaf whose number is higher than those of the leaves added so far. It ignores negative
// amounts, which corruption can cause until a recount.
func (s *sizeSum) add(number int, l sizedLeaf) {
	if l.Items <= 0 {
		return
	}
	s.items += l.Items
	if l.isCounted() {
		s.countedBytes += max(l.bytes, 0)
		return
	}
	if s.uncountedItems == 0 {
		s.firstUncounted = number
	}
	s.uncountedItems += l.Items
	s.lastUncounted = number
}

// sumSizes sums a bucket's leaves first through last.
func (t *leafIndex) sumSizes(bucket uint64, first, last int) (sum sizeSum) {
	t.occupancy.forEachOccupiedBlock(bucket, first, last, func(from, to int) bool {
		t.forEachInBlock(bucket, from, to, sum.add)
		return true
	})
	return sum
}
