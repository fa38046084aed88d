package top

import (
	"cmp"
	"context"
	"encoding/binary"
	"maps"
	"slices"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage"
)

const (
	// searchLifetime is how long the result of a search is reused.
	searchLifetime = 30 * time.Second
	// maxRankingTime and maxSearchTime end the ranking of leaves and the whole search early, with a partial
	// result, so that the node replies before the requesting node gives up on it.
	maxRankingTime = 300 * time.Millisecond
	maxSearchTime  = 600 * time.Millisecond
	// One search reads at most maxSearchItems and maxSearchBytes, plus one page.
	maxSearchItems = 64 << 10
	maxSearchBytes = 32 << 20
	pageItems      = 128
	pageBytes      = 256 << 10
	// leafFanout is the number of parts into which the ranking divides a range of leaves.
	leafFanout = 256
)

// SizeFinder finds a node's largest partition keys. It is safe for concurrent use.
//
// A partition key lies in one Merkle leaf, and the store knows the size of each leaf. A search ranks
// the leaves in memory, and reads only enough of the largest to divide their sizes among their keys.
type SizeFinder struct {
	store   *storage.Store
	buckets func() Buckets

	sem  chan struct{} // allows one search at a time, and guards last
	last *search
}

// NewSizeFinder returns a SizeFinder. buckets returns the current buckets.
func NewSizeFinder(store *storage.Store, buckets func() Buckets) *SizeFinder {
	return &SizeFinder{store: store, buckets: buckets, sem: make(chan struct{}, 1)}
}

// Largest returns the largest partition keys of a bucket, or of all buckets if bucket is empty, largest
// first. The result may be as old as searchLifetime.
func (f *SizeFinder) Largest(ctx context.Context, bucket string, limit int) ([]*pb.LargePartitionKey, error) {
	release, err := workers.Acquire(ctx, f.sem)
	if err != nil {
		return nil, err
	}
	defer release()
	buckets := f.buckets()
	var ids []uint64
	for _, b := range buckets.Buckets() {
		if !b.Internal && (bucket == "" || b.Name == bucket) {
			ids = append(ids, b.ID)
		}
	}
	s := f.last
	if s == nil || s.limit != limit || !slices.Equal(s.bucketIDs, ids) || time.Since(s.start) >= searchLifetime {
		s = &search{store: f.store, bucketIDs: ids, limit: limit, start: time.Now()}
		if err := s.run(ctx); err != nil {
			return nil, err
		}
		f.last = s
	}
	var out []*pb.LargePartitionKey
	for _, k := range s.keys {
		b, _ := buckets.BucketByID(k.bucket)
		out = append(out, &pb.LargePartitionKey{
			Bucket: b.Name, PartitionKey: k.key, Truncated: k.truncated, Token: k.token,
			Items: uint64(k.Items), Bytes: uint64(k.Bytes),
		})
	}
	return out, nil
}

// search is one search for the largest partition keys.
type search struct {
	store     *storage.Store
	bucketIDs []uint64
	limit     int
	start     time.Time

	leaves []sizedRange  // the largest leaves, largest first
	read   storage.Usage // the amount read so far
	keys   []*sizedKey   // the result, largest first
}

type sizedRange struct {
	storage.LeafRange
	storage.Usage
}

type sizedKey struct {
	bucket, token uint64
	key           []byte
	truncated     bool
	storage.Usage
}

func (s *search) run(ctx context.Context) error {
	var whole []storage.LeafRange
	for _, id := range s.bucketIDs {
		whole = append(whole, storage.LeafRange{Bucket: id, Last: storage.LeafCount - 1})
	}
	if err := s.rankLeaves(whole); err != nil {
		return err
	}
	for _, leaf := range s.leaves {
		if len(s.keys) == s.limit && leaf.Bytes <= s.keys[s.limit-1].Bytes {
			break
		}
		keys, err := s.measureLeaf(ctx, leaf)
		if err != nil {
			return err
		}
		s.keys = slices.AppendSeq(s.keys, maps.Values(keys))
		s.keys = slices.DeleteFunc(s.keys, func(k *sizedKey) bool { return k.Bytes == 0 })
		slices.SortFunc(s.keys, func(a, b *sizedKey) int {
			return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(a.token, b.token))
		})
		s.keys = slices.Delete(s.keys, min(len(s.keys), s.limit), len(s.keys))
	}
	return nil
}

// rankLeaves adds the largest leaves of the ranges to s.leaves. It skips the ranges that are too small
// to contain one. It retains more leaves than s.limit, because a leaf may consist of many small keys.
func (s *search) rankLeaves(ranges []storage.LeafRange) error {
	var sized []sizedRange
	for _, r := range ranges {
		usage, err := s.store.RangeUsage(r)
		if err != nil {
			return err
		}
		if s.mayRank(usage) {
			sized = append(sized, sizedRange{r, usage})
		}
	}
	largestFirst := func(a, b sizedRange) int { return cmp.Compare(b.Bytes, a.Bytes) }
	slices.SortFunc(sized, largestFirst)
	for _, r := range sized {
		switch {
		case !s.mayRank(r.Usage):
			return nil
		case r.First == r.Last:
			i, _ := slices.BinarySearchFunc(s.leaves, r, largestFirst)
			s.leaves = slices.Insert(s.leaves, i, r)
			s.leaves = s.leaves[:min(len(s.leaves), 2*s.limit)]
		case len(s.leaves) == 0 || time.Since(s.start) < maxRankingTime:
			if err := s.rankLeaves(divide(r.LeafRange)); err != nil {
				return err
			}
		}
	}
	return nil
}

// mayRank reports whether a leaf of the given size belongs in s.leaves.
func (s *search) mayRank(u storage.Usage) bool {
	return u.Bytes > 0 && (len(s.leaves) < 2*s.limit || u.Bytes > s.leaves[len(s.leaves)-1].Bytes)
}

func divide(r storage.LeafRange) []storage.LeafRange {
	parts := make([]storage.LeafRange, 0, leafFanout)
	step := max(1, (r.Last-r.First+1)/leafFanout)
	for first := r.First; first <= r.Last; first += step {
		parts = append(parts, storage.LeafRange{Bucket: r.Bucket, First: first, Last: first + step - 1})
	}
	return parts
}

// unreadRange is a part of a leaf that a search has not read.
type unreadRange struct {
	start     []byte // a range key
	lastToken uint64
	key       *sizedKey // set if the range holds only the remaining items of this key
}

// measureLeaf returns the sizes of a leaf's partition keys by token. It reads the unfinished keys in
// turn until only one remains, which must account for the rest of the leaf. It therefore reads little
// of a key that dominates its leaf. If it reaches the search's limits first, the sizes are estimates.
func (s *search) measureLeaf(ctx context.Context, leaf sizedRange) (map[uint64]*sizedKey, error) {
	const tokensPerLeaf = 1 << (64 - storage.LeafBits)
	firstToken := uint64(leaf.First) * tokensPerLeaf
	queue := []unreadRange{{start: tokenStart(firstToken), lastToken: firstToken + (tokensPerLeaf - 1)}}
	keys, readBefore := make(map[uint64]*sizedKey), s.read
	for len(queue) > 0 && (len(queue) > 1 || queue[0].key == nil) && s.mayRead() {
		rest, err := s.readPage(ctx, leaf.Bucket, queue[0], keys)
		if err != nil {
			return nil, err
		}
		queue = append(queue[1:], rest...)
	}
	if slices.ContainsFunc(queue, func(r unreadRange) bool { return r.key == nil }) {
		return keys, nil // the rest may belong to keys that the search has not seen
	}
	for _, r := range queue {
		r.key.Items += max(0, leaf.Items-(s.read.Items-readBefore.Items)) / int64(len(queue))
		r.key.Bytes += max(0, leaf.Bytes-(s.read.Bytes-readBefore.Bytes)) / int64(len(queue))
	}
	return keys, nil
}

func (s *search) mayRead() bool {
	return s.read.Items == 0 ||
		s.read.Items < maxSearchItems && s.read.Bytes < maxSearchBytes && time.Since(s.start) < maxSearchTime
}

// readPage adds the first items of r to keys, and returns the parts of r that remain.
func (s *search) readPage(
	ctx context.Context, bucket uint64, r unreadRange, keys map[uint64]*sizedKey,
) (rest []unreadRange, err error) {
	_, end := storage.TokenRangeBounds(0, r.lastToken)
	items, exhausted, err := s.store.Range(ctx, storage.RangeRequest{
		Bucket: bucket, Start: r.start, End: end, LimitItems: pageItems, LimitBytes: pageBytes, SkipCorrupt: true,
	})
	if err != nil {
		return nil, err
	}
	var last *sizedKey
	for _, item := range items {
		k, err := storage.DecodeRangeKey(bucket, item.Key)
		if err != nil {
			return nil, err
		}
		if keys[k.Token] == nil {
			keys[k.Token] = &sizedKey{
				bucket: bucket, token: k.Token,
				key: slices.Clone(truncate(k.Partition)), truncated: len(k.Partition) > maxKeyBytes,
			}
		}
		usage := itemUsage(k, item)
		last = keys[k.Token]
		last.Usage = last.Plus(usage)
		s.read = s.read.Plus(usage)
	}
	if exhausted || last == nil {
		return nil, nil
	}
	if last.token < r.lastToken {
		rest = append(rest, unreadRange{start: tokenStart(last.token + 1), lastToken: r.lastToken})
	}
	next := slices.Concat(items[len(items)-1].Key, []byte{0})
	return append(rest, unreadRange{start: next, lastToken: last.token, key: last}), nil
}

// tokenStart returns the lower bound of the range keys with a token.
func tokenStart(token uint64) []byte { return binary.BigEndian.AppendUint64(nil, token) }

// itemUsage returns the amount that an item adds to the size of its leaf.
func itemUsage(k storage.Key, item storage.RangeItem) storage.Usage {
	size, exists := len(k.Partition)+len(k.Sort), false
	for _, v := range item.State.Versions {
		size += len(v.Value)
		exists = exists || !v.Tombstone
	}
	if !exists {
		size = 0
	}
	return storage.Usage{Items: 1, Bytes: int64(size)}
}
