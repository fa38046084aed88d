package transfer

import (
	"context"
	"errors"
	"fmt"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/protocol/merkle"
	"github.com/starling-db/starling/storage"
)

// Errors that indicate that a source is temporarily unusable.
var (
	// ErrRebuilding indicates that the replica is being rebuilt and may be missing data.
	ErrRebuilding = errors.New(
		"transfer: this node's replica of the token range is being rebuilt and is not available yet")
	// ErrCorruptRange indicates that the range has corrupt items. If the source skipped them, the
	// receiving node would conclude that they do not exist.
	ErrCorruptRange = errors.New(
		"transfer: the token range contains corrupt items and cannot be streamed until they are repaired")
	// ErrUnknownBucket indicates that the range has items of a bucket that the source or the
	// receiving node does not know yet.
	ErrUnknownBucket = errors.New("transfer: the token range contains items of a bucket that is not yet known to this node")
)

// PageServer serves pages of a range. The caller must first check the request's epoch and verify
// that this node owns the range in the current layout.
type PageServer struct {
	Store   Store
	Catalog Catalog
}

// ReadPage returns the next page of range r, which must come from ParseRange(req). It fails rather
// than omit an item, because a node that reads to the end must receive every write that this owner
// acknowledged.
func (s PageServer) ReadPage(
	ctx context.Context, r storage.Transfer, req *peerpb.PullRange,
) (*peerpb.PullRangeReply, error) {
	first, last := storage.LeafOf(r.FirstToken), storage.LeafOf(r.LastToken)
	buckets := s.Catalog.BucketsInGroup(r.Group)
	// Check for items of unknown buckets only on the first page. By then this node rejects writes
	// that were routed with the old ring, and all later writes are also sent to the new owners.
	if req.After == nil {
		if err := s.checkUnknownBuckets(ctx, r); err != nil {
			return nil, err
		}
	}
	damaged, err := s.Store.MerkleTrees().HasQuarantinedItems(buckets, first, last)
	if err != nil {
		return nil, err
	}
	if damaged {
		return nil, ErrCorruptRange
	}
	before := s.Store.WatermarksFor(r.Group, r.FirstToken)
	page := new(peerpb.PullRangeReply)
	if req.GetCompare() {
		hashes, items := rangeHashes(s.Store, buckets, r)
		page.Sums, page.Total = merkle.AppendHashes(nil, hashes...), uint64(items)
	} else {
		page, err = s.fillPage(ctx, r, req, buckets)
	}
	if errors.As(err, new(*storage.CorruptRecordError)) {
		return nil, fmt.Errorf("%w: %w", ErrCorruptRange, err)
	}
	if err != nil {
		return nil, err
	}
	after := s.Store.WatermarksFor(r.Group, r.FirstToken)
	if before.Rebuilding || after.Rebuilding {
		return nil, ErrRebuilding
	}
	watermarks := storage.WithWatermarks(before, after, causal.State{})
	page.Floor, page.PurgeLevel, page.Sum = uint64(watermarks.Floor), uint64(watermarks.PurgeLevel),
		Checksum(page.Items)
	page.Settled = uint64(before.Settled)
	if req.After == nil && !req.GetCompare() {
		for _, l := range s.Store.MerkleTrees().Leaves(nil, buckets, first, last) {
			page.Total += uint64(max(l.Items, 0))
		}
	}
	return page, nil
}

// checkUnknownBuckets fails if the range has items of a bucket whose replication group this node
// does not know yet.
func (s PageServer) checkUnknownBuckets(ctx context.Context, r storage.Transfer) error {
	all, err := s.Store.Buckets()
	if err != nil {
		return err
	}
	for _, bucket := range all {
		if s.Catalog.IsKnownBucket(bucket) {
			continue
		}
		start, end := storage.TokenRangeBounds(r.FirstToken, r.LastToken)
		empty, err := s.Store.VisitRange(ctx, storage.RangeRequest{Bucket: bucket, Start: start, End: end},
			func([]byte, causal.State) bool { return false })
		if err != nil && !errors.As(err, new(*storage.CorruptRecordError)) {
			return err
		}
		if !empty {
			return fmt.Errorf("%w: %016x", ErrUnknownBucket, bucket)
		}
	}
	return nil
}

// fillPage scans the buckets in order until the page is full.
func (s PageServer) fillPage(
	ctx context.Context, r storage.Transfer, req *peerpb.PullRange, buckets []uint64,
) (*peerpb.PullRangeReply, error) {
	b := newPageBuilder(req.GetHave())
	for _, bucket := range buckets {
		start, end, ok := scanBounds(r, bucket, req.After)
		if !ok {
			continue
		}
		if len(b.items) == MaxPageItems || b.size >= MaxPageBytes {
			return &peerpb.PullRangeReply{Items: b.items, More: true}, nil
		}
		exhausted, err := s.Store.VisitRange(ctx, storage.RangeRequest{
			Bucket: bucket, Start: start, End: end, LimitItems: MaxPageItems - len(b.items),
			LimitBytes: int64(MaxPageBytes - b.size),
		}, b.add)
		if err != nil {
			return nil, err
		}
		if !exhausted {
			return &peerpb.PullRangeReply{Items: b.items, More: true}, nil
		}
	}
	return &peerpb.PullRangeReply{Items: b.items}, nil
}

// A pageBuilder allocates this many items, and this many bytes for their keys and states, at a time.
const slabItems, slabBytes = 64, 32 << 10

// pageBuilder assembles the items of a page. It copies each key and value once.
type pageBuilder struct {
	have  map[uint64]bool // the receiver's item hashes
	items []*peerpb.ComparedItem
	size  int // bytes of keys and states

	freeItems []peerpb.ComparedItem
	slab      []byte
}

func newPageBuilder(have []uint64) *pageBuilder {
	b := &pageBuilder{have: make(map[uint64]bool, len(have))}
	for _, h := range have {
		b.have[h] = true
	}
	return b
}

// add appends an item unless it does not fit. It omits a state that the receiver has.
func (b *pageBuilder) add(key []byte, state causal.State) bool {
	state = state.WithoutWatermarks()
	needsState := len(b.have) == 0 || !b.have[ItemHash(key, state.Digest())]
	size := len(key)
	if needsState {
		size += state.Size()
	}
	if len(b.items) > 0 && b.size+size > MaxPageBytes {
		return false
	}
	if len(b.slab) < size {
		b.slab = make([]byte, max(size, slabBytes))
	}
	if len(b.freeItems) == 0 {
		b.freeItems = make([]peerpb.ComparedItem, slabItems)
	}
	item := &b.freeItems[0]
	item.Key = append(b.slab[:0:len(key)], key...)
	if needsState {
		item.State = causal.AppendState(b.slab[len(key):len(key):size], state)
	}
	b.freeItems, b.slab = b.freeItems[1:], b.slab[size:]
	b.items = append(b.items, item)
	b.size += size
	return true
}

// ParseRange validates an untrusted page request and returns its range. It returns ErrInvalidPage
// if the request is malformed.
func ParseRange(req *peerpb.PullRange) (storage.Transfer, error) {
	r := storage.Transfer{
		FirstToken: req.GetFirstToken(), LastToken: req.GetLastToken(), Group: int(min(req.GetN(), 1<<16)),
	}
	if err := r.Validate(); err != nil {
		return r, fmt.Errorf("%w: %w", ErrInvalidPage, err)
	}
	if len(req.GetHave()) > MaxPageItems {
		return r, fmt.Errorf("%w: too many hashes in the request: %d (maximum %d)",
			ErrInvalidPage, len(req.GetHave()), MaxPageItems)
	}
	if req.GetCompare() && (req.After != nil || len(req.GetHave()) > 0) {
		return r, fmt.Errorf("%w: Merkle hashes can be compared only for a whole token range", ErrInvalidPage)
	}
	if req.After == nil {
		return r, nil
	}
	key, err := storage.DecodeLeafItemKey(req.After)
	if err != nil || key.Token < r.FirstToken || key.Token > r.LastToken {
		return r, errors.Join(fmt.Errorf("%w: the cursor is outside the requested token range", ErrInvalidPage), err)
	}
	return r, nil
}
