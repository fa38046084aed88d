package storage

import (
	"math/bits"
	"slices"
	"sync"
	"sync/atomic"
	"unsafe"
)

const numLeafShards = 64

// leafIndex holds all nonempty Merkle leaves in memory. Changing a leaf requires its stripe's
// latch; the shard locks protect concurrent readers.
type leafIndex struct {
	shards    [numLeafShards]leafShard
	occupancy leafOccupancy // counts nonempty leaves, so that queries can skip empty ranges
	// numItems is the approximate number of items in all buckets.
	numItems atomic.Int64
	// shardBytes is the memory of all shardBlocks.
	shardBytes atomic.Int64
}

type leafShard struct {
	mu     sync.RWMutex
	blocks map[uint64]*shardBlocks // by bucket
}

const blocksPerShard = LeafCount / leavesPerBlock / numLeafShards

// shardBlocks is a sparse array of one shard's leaves of one bucket. Its blocks share a slice, because a
// slice for each block would add a quarter to the memory of a sparse bucket.
type shardBlocks struct {
	leaves  []sizedLeaf            // the nonempty leaves, in order
	present [blocksPerShard]uint64 // bit i is set if the block's leaf at offset i is nonempty
	starts  [blocksPerShard]uint16 // the position in leaves at which each block begins
}

// blockInShard and blockBit locate the leaf in shardBlocks.present.
func (k leafID) blockInShard() int { return int(k.leaf / leavesPerBlock / numLeafShards) }
func (k leafID) blockBit() uint64  { return 1 << (k.leaf % leavesPerBlock) }

// find returns the position in s.leaves at which leaf k is, or would be inserted. s may be nil.
func (s *shardBlocks) find(k leafID) (i int, found bool) {
	if s == nil {
		return 0, false
	}
	present := s.present[k.blockInShard()]
	return int(s.starts[k.blockInShard()]) + bits.OnesCount64(present&(k.blockBit()-1)), present&k.blockBit() != 0
}

func (s *shardBlocks) insert(i int, k leafID, l sizedLeaf) {
	if len(s.leaves) == cap(s.leaves) {
		s.reallocate()
	}
	s.leaves = slices.Insert(s.leaves, i, l)
	s.present[k.blockInShard()] |= k.blockBit()
	for block := k.blockInShard() + 1; block < blocksPerShard; block++ {
		s.starts[block]++
	}
}

func (s *shardBlocks) remove(i int, k leafID) {
	s.leaves = slices.Delete(s.leaves, i, i+1)
	s.present[k.blockInShard()] &^= k.blockBit()
	for block := k.blockInShard() + 1; block < blocksPerShard; block++ {
		s.starts[block]--
	}
	if n := len(s.leaves); cap(s.leaves) > n+n/4+2 {
		s.reallocate()
	}
}

// reallocate moves the leaves to the allocator's smallest size class that has space for one more. append
// would double the capacity.
func (s *shardBlocks) reallocate() {
	s.leaves = append(slices.Grow([]sizedLeaf(nil), len(s.leaves)+1), s.leaves...)
}

// memoryBytes returns the memory of s, which may be nil, and of its entry in leafShard.blocks.
func (s *shardBlocks) memoryBytes() int64 {
	if s == nil {
		return 0
	}
	const mapEntryBytes = 40
	return mapEntryBytes + int64(unsafe.Sizeof(*s)) + int64(cap(s.leaves))*int64(unsafe.Sizeof(sizedLeaf{}))
}

// memoryBytes returns the memory of all leaves.
func (t *leafIndex) memoryBytes() int64 {
	total := t.shardBytes.Load()
	for range t.occupancy.buckets.Range {
		total += int64(unsafe.Sizeof(occupiedLeafCounts{}))
	}
	return total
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
	if i, found := blocks.find(k); found {
		return blocks.leaves[i]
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
	i, _ := blocks.find(k)
	for rest := blocks.present[k.blockInShard()] >> (first % leavesPerBlock); rest != 0; rest &= rest - 1 {
		number := first + bits.TrailingZeros64(rest)
		if number > last {
			return
		}
		visit(number, blocks.leaves[i])
		i++
	}
}

// set replaces a leaf. The size of an empty leaf is zero, whatever l says.
func (t *leafIndex) set(k leafID, l sizedLeaf) {
	sh := t.shard(k)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	blocks := sh.blocks[k.bucket]
	i, existed := blocks.find(k)
	var before sizedLeaf
	if existed {
		before = blocks.leaves[i]
	}
	t.numItems.Add(l.Items - before.Items)
	bytesBefore := blocks.memoryBytes()
	switch {
	case existed && l.Leaf != (Leaf{}):
		blocks.leaves[i] = l
		return
	case existed:
		blocks.remove(i, k)
		t.occupancy.add(k, -1)
	case l.Leaf != (Leaf{}):
		if blocks == nil {
			blocks = new(shardBlocks)
			sh.blocks[k.bucket] = blocks
		}
		blocks.insert(i, k, l)
		t.occupancy.add(k, 1)
	}
	t.shardBytes.Add(blocks.memoryBytes() - bytesBefore)
}

// drop removes a bucket's Merkle leaves from memory.
func (t *leafIndex) drop(bucket uint64) {
	for i := range t.shards {
		sh := &t.shards[i]
		sh.mu.Lock()
		t.numItems.Add(-sh.blocks[bucket].sum().Items)
		t.shardBytes.Add(-sh.blocks[bucket].memoryBytes())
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
	for _, l := range s.leaves {
		total = total.plus(l.Leaf)
	}
	return total
}
