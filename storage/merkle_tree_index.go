package storage

import (
	"math/bits"
	"slices"
	"sync"
	"sync/atomic"
)

const numLeafShards = 64

// leafIndex holds all nonempty Merkle leaves in memory. Changing a leaf requires its stripe's
// latch; the shard locks protect concurrent readers.
type leafIndex struct {
	shards    [numLeafShards]leafShard
	occupancy leafOccupancy // counts nonempty leaves, so that queries can skip empty ranges
	// numItems is the approximate number of items in all buckets.
	numItems atomic.Int64
}

type leafShard struct {
	mu     sync.RWMutex
	blocks map[uint64]*shardBlocks // by bucket
}

// shardBlocks holds one shard's blocks of one bucket.
type shardBlocks [LeafCount / leavesPerBlock / numLeafShards]leafBlock

func (s *shardBlocks) block(k leafID) *leafBlock { return &s[k.leaf/leavesPerBlock/numLeafShards] }

// leafBlock is a sparse array of leavesPerBlock consecutive leaves.
type leafBlock struct {
	present uint64      // bit i is set if the leaf at offset i is nonempty
	leaves  []sizedLeaf // one for each set bit, in order
}

// find returns the position in b.leaves at which leaf k is, or would be inserted.
func (b *leafBlock) find(k leafID) (i int, found bool) {
	return bits.OnesCount64(b.present & (k.blockBit() - 1)), b.present&k.blockBit() != 0
}

// blockBit returns the leaf's bit in leafBlock.present.
func (k leafID) blockBit() uint64 { return 1 << (k.leaf % leavesPerBlock) }

// all yields the nonempty leaves with their offsets in the block.
func (b *leafBlock) all(yield func(int, sizedLeaf) bool) {
	rest := b.present
	for _, l := range b.leaves {
		if !yield(bits.TrailingZeros64(rest), l) {
			return
		}
		rest &= rest - 1
	}
}

func newLeafIndex() *leafIndex {
	t := new(leafIndex)
	for i := range t.shards {
		t.shards[i].blocks = make(map[uint64]*shardBlocks)
	}
	return t
}

// shard returns the shard of k. Each block (leavesPerBlock consecutive leaves) is in one shard, so
// that summing a range takes one lock per block rather than one per leaf.
func (t *leafIndex) shard(k leafID) *leafShard { return &t.shards[k.leaf/leavesPerBlock%numLeafShards] }

func (t *leafIndex) get(k leafID) Leaf { return t.getSized(k).Leaf }

func (t *leafIndex) getSized(k leafID) sizedLeaf {
	sh := t.shard(k)
	sh.mu.RLock()
	defer sh.mu.RUnlock()
	blocks := sh.blocks[k.bucket]
	if blocks == nil {
		return sizedLeaf{}
	}
	b := blocks.block(k)
	if i, found := b.find(k); found {
		return b.leaves[i]
	}
	return sizedLeaf{}
}

// sumLeavesInto adds len(dst) consecutive Merkle leaves of a bucket to the running sums in dst:
// leaf number first+i is added to dst[i]. The range must not cross a multiple of leavesPerBlock.
func (t *leafIndex) sumLeavesInto(dst []Leaf, bucket uint64, first int) {
	t.forEachInBlock(bucket, first, first+len(dst)-1, func(number int, l sizedLeaf) {
		dst[number-first] = dst[number-first].plus(l.Leaf)
	})
}

// forEachInBlock visits a bucket's nonempty leaves first through last, which must be in one block.
// It calls visit with the shard's lock held.
func (t *leafIndex) forEachInBlock(bucket uint64, first, last int, visit func(number int, l sizedLeaf)) {
	k := leafID{bucket, uint16(first)}
	sh := t.shard(k)
	sh.mu.RLock()
	defer sh.mu.RUnlock()
	blocks := sh.blocks[bucket]
	if blocks == nil {
		return
	}
	for offset, l := range blocks.block(k).all {
		if number := first - first%leavesPerBlock + offset; number >= first && number <= last {
			visit(number, l)
		}
	}
}

// set replaces a leaf. The size of an empty leaf is zero, whatever l says.
func (t *leafIndex) set(k leafID, l sizedLeaf) {
	sh := t.shard(k)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	blocks := sh.blocks[k.bucket]
	if blocks == nil {
		blocks = new(shardBlocks)
		sh.blocks[k.bucket] = blocks
	}
	b := blocks.block(k)
	i, existed := b.find(k)
	var before sizedLeaf
	if existed {
		before = b.leaves[i]
	}
	t.numItems.Add(l.Items - before.Items)
	switch {
	case existed && l.Leaf != (Leaf{}):
		b.leaves[i] = l
	case existed:
		b.leaves = slices.Delete(b.leaves, i, i+1)
		b.present &^= k.blockBit()
		if b.present == 0 {
			b.leaves = nil
		}
		t.occupancy.add(k, -1)
	case l.Leaf != (Leaf{}):
		if n := len(b.leaves); n == cap(b.leaves) {
			const growth = 4 // append would double the capacity
			b.leaves = append(make([]sizedLeaf, 0, n+growth), b.leaves...)
		}
		b.leaves = slices.Insert(b.leaves, i, l)
		b.present |= k.blockBit()
		t.occupancy.add(k, 1)
	}
}

// drop removes a bucket's Merkle leaves from memory.
func (t *leafIndex) drop(bucket uint64) {
	for i := range t.shards {
		sh := &t.shards[i]
		sh.mu.Lock()
		t.numItems.Add(-sh.blocks[bucket].sum().Items)
		delete(sh.blocks, bucket)
		sh.mu.Unlock()
	}
	t.occupancy.drop(bucket)
}

// sum returns the sum of a bucket's Merkle leaves.
func (t *leafIndex) sum(bucket uint64) (total Leaf) {
	for i := range t.shards {
		sh := &t.shards[i]
		sh.mu.RLock()
		total = total.plus(sh.blocks[bucket].sum())
		sh.mu.RUnlock()
	}
	return total
}

func (s *shardBlocks) sum() (total Leaf) {
	if s == nil {
		return Leaf{}
	}
	for i := range s {
		for _, l := range s[i].leaves {
			total = total.plus(l.Leaf)
		}
	}
	return total
}
