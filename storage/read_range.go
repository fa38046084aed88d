package storage

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/protocol/deadspan"
	"github.com/starling-db/starling/internal/protocol/register"
)

// RangeRequest asks for the items of a bucket between two keys in the encoding of AppendRangeKey.
type RangeRequest struct {
	Bucket uint64
	// Start is inclusive and End is exclusive. An empty End is the end of the bucket. The bounds
	// may be arbitrary byte strings.
	Start, End []byte
	// Reverse returns the items in descending order.
	Reverse bool
	// LimitItems and LimitBytes bound the result; 0 means no limit. The first item may exceed
	// LimitBytes.
	LimitItems int
	LimitBytes int64
	// MaxItemBytes is the size limit for one item; 0 means no limit. The result ends before a
	// larger item. If that item is the first, Range returns *TooLargeError.
	MaxItemBytes int
	// KeysOnly omits the values, which still count toward the limits. The states must not be stored.
	KeysOnly bool
	// SkipCorrupt makes Range omit corrupt items, which are still queued for quarantine. The result
	// then does not prove that an item is absent. It cannot be combined with skipping dead items.
	SkipCorrupt bool
	// Standing is that of the range's partition. It determines RangeItem.StoredWithoutVote.
	Standing register.Standing
	// AdmitLongRead, unless it is nil, is called once the read has loaded LongReadRecords records. It may
	// block. The read calls release after its last record.
	AdmitLongRead func(context.Context) (release func(), _ error)
}

// LongReadRecords is the number of records that a read may load without RangeRequest.AdmitLongRead.
const LongReadRecords = 128

// RangeItem is one item in the result of Range. Results include tombstones.
type RangeItem struct {
	// Key is the item's encoded token, partition key and sort key. See DecodeRangeKey.
	Key   []byte
	State causal.State
	// StoredWithoutVote is set if a linearizable item's version does not count as this node's Paxos vote.
	StoredWithoutVote bool
}

// Range returns the requested items in order from a consistent snapshot, and reports whether it
// reached the end of the range. Like Get, it waits until the results are durable. An undecodable
// record fails the call with *CorruptRecordError, unless r.SkipCorrupt is set.
func (s *Store) Range(ctx context.Context, r RangeRequest) (items []RangeItem, exhausted bool, err error) {
	page, err := s.ReadPage(ctx, r, nil)
	return page.Items, page.Exhausted, err
}

// RangePage is the result of ReadPage.
type RangePage struct {
	Items   []RangeItem
	Skipped deadspan.Skipped
	// Exhausted is set if the page reaches the end of the range. Otherwise it ends at its last item.
	Exhausted bool
	// Steps counts the records, obsolete records and Pebble tombstones that the read passed.
	Steps int
	// ReadBytes is the size of the records that were loaded, including skipped items and omitted values.
	ReadBytes int
}

// ReadPage is like Range. If skip is not nil, it replaces dead items by spans, which do not count
// toward r.LimitItems. The page is then no snapshot: each key is read at some time during the call.
// The caller must not modify the bounds of the spans.
func (s *Store) ReadPage(ctx context.Context, r RangeRequest, skip *deadspan.Options) (_ RangePage, err error) {
	if r.SkipCorrupt && skip != nil {
		return RangePage{}, fmt.Errorf("storage: skipping both corrupt and dead items: %w", errors.ErrUnsupported)
	}
	if err := s.engine.enterOp(); err != nil {
		return RangePage{}, err
	}
	defer s.engine.ops.exit()
	p := &pageReader{engine: s.engine, req: r, page: RangePage{Exhausted: true}}
	bounds := r.bounds()
	if skip != nil {
		bounds, err = p.skipDead(ctx, bounds, *skip)
	}
	if err == nil && p.page.Exhausted && !bounds.empty() {
		err = p.readAll(ctx, bounds)
	}
	s.engine.l0.countRangeRead(p.page.ReadBytes)
	if p.endLongRead != nil {
		p.endLongRead()
	}
	if err == nil {
		err = p.awaitCommits(ctx)
	}
	if err != nil {
		return RangePage{}, err
	}
	return p.page, nil
}

// rangeKeyOffset is the position of the range key in an item's database key.
const rangeKeyOffset = 1 + 8

func (r *RangeRequest) bounds() keyRange {
	prefix := bucketPrefix(itemPrefix, r.Bucket)
	if len(r.End) == 0 {
		return keyRange{slices.Concat(prefix, r.Start), prefixEnd(prefix)}
	}
	return keyRange{slices.Concat(prefix, r.Start), slices.Concat(prefix, r.End)}
}

// pageReader assembles a page. It clears page.Exhausted when the page is full.
type pageReader struct {
	engine  *engine
	req     RangeRequest
	page    RangePage
	size    int64
	stripes []int // the lock stripes of the returned and skipped items

	numLoaded     int    // records
	endLongRead   func() // from req.AdmitLongRead
	iteratorSteps int    // the steps of the current iterator that countSteps has seen
}

// readAll adds the items in bounds to the page, including dead ones.
func (p *pageReader) readAll(ctx context.Context, bounds keyRange) error {
	e := p.engine
	p.iteratorSteps = 0
	return walk(ctx, e, dbOf(e), bounds.lower, bounds.upper, p.req.Reverse, func(it *pebble.Iterator) (bool, error) {
		p.countSteps(it)
		item, size, err := p.load(ctx, it)
		if p.req.SkipCorrupt && errors.As(err, new(*CorruptRecordError)) {
			return true, ctx.Err()
		}
		if err != nil || !p.page.Exhausted {
			return false, err
		}
		p.add(item, size)
		return true, ctx.Err()
	})
}

// load decodes the iterator's record, or ends the page if the record does not fit.
func (p *pageReader) load(ctx context.Context, it *pebble.Iterator) (item RangeItem, size int, err error) {
	// Check the limits before loading the value, which may be large.
	key, lazy := it.Key(), it.LazyValue()
	size = len(key) + lazy.Len()
	tooMany := p.req.LimitItems > 0 && len(p.page.Items) == p.req.LimitItems
	full := p.req.LimitBytes > 0 && p.size+int64(size) > p.req.LimitBytes
	large := p.req.MaxItemBytes > 0 && lazy.Len() > p.req.MaxItemBytes
	switch {
	case len(p.page.Items) > 0 && (tooMany || full || large):
		p.page.Exhausted = false
		return item, 0, nil
	case large:
		return item, 0, &TooLargeError{Bytes: lazy.Len()}
	}
	if err := p.shareProcessor(ctx); err != nil {
		return item, 0, err
	}
	value, err := it.ValueAndErr()
	if err != nil {
		return item, 0, p.engine.readError(key, err)
	}
	p.page.ReadBytes += size
	item, err = rangeItem(key, value, p.req.KeysOnly, p.req.Standing)
	if err != nil {
		return item, 0, p.engine.trackCorruption(err)
	}
	p.noteStripe(key)
	return item, size, nil
}

// shareProcessor keeps a long read from delaying other requests. It is called before each record.
func (p *pageReader) shareProcessor(ctx context.Context) (err error) {
	if p.numLoaded == LongReadRecords && p.req.AdmitLongRead != nil {
		p.endLongRead, err = p.req.AdmitLongRead(ctx)
	}
	workers.YieldPeriodically(p.numLoaded)
	p.numLoaded++
	return err
}

func (p *pageReader) add(item RangeItem, size int) {
	// append grows a long slice by only a quarter, and would copy a large page many times.
	if n := len(p.page.Items); n == cap(p.page.Items) && n < p.req.LimitItems {
		p.page.Items = slices.Grow(p.page.Items, min(max(3*n, 4), p.req.LimitItems-n))
	}
	p.page.Items = append(p.page.Items, item)
	p.size += int64(size)
}

// countSteps returns the iterator's internal steps since the last call, and adds them to the page.
func (p *pageReader) countSteps(it *pebble.Iterator) int {
	stats := it.Stats()
	total := stats.ForwardStepCount[pebble.InternalIterCall] + stats.ReverseStepCount[pebble.InternalIterCall]
	steps := total - p.iteratorSteps
	p.iteratorSteps = total
	p.page.Steps += steps
	return steps
}

// rangeItem decodes a record. The result does not alias key and value, which the iterator will overwrite.
func rangeItem(key, value []byte, keysOnly bool, standing register.Standing) (RangeItem, error) {
	key = slices.Clone(key)
	if _, err := DecodeKey(key); err != nil {
		return RangeItem{}, &CorruptRecordError{Key: key, RecordKind: "item key", Err: err}
	}
	decode := decodeCopy
	if keysOnly {
		decode = decodeWithoutValues
	}
	r, err := decode(key, value)
	if err != nil {
		return RangeItem{}, err
	}
	return RangeItem{Key: key[rangeKeyOffset:], State: r.state, StoredWithoutVote: !r.countsAsVote(standing)}, nil
}

func decodeCopy(key, value []byte) (record, error) { return decodeItem(key, slices.Clone(value)) }

// decodeWithoutValues is like decodeCopy, but omits the values, so that it rarely needs the copy.
func decodeWithoutValues(key, value []byte) (record, error) {
	r, err := decodeItem(key, value)
	if err == nil && r.state.Lock() != nil { // a lock keeps its pending write, which aliases the record
		r, err = decodeCopy(key, value)
	}
	for i := range r.state.Versions {
		r.state.Versions[i].Value = nil
	}
	return r, err
}

// noteStripe returns the lock stripe of a database key, and records it for awaitCommits.
func (p *pageReader) noteStripe(key []byte) int {
	stripe := stripeIndex(binary.BigEndian.Uint64(key[rangeKeyOffset:]))
	if n := len(p.stripes); n == 0 || p.stripes[n-1] != stripe {
		p.stripes = append(p.stripes, stripe)
	}
	return stripe
}

// awaitCommits waits until the returned and skipped items are durable. It does not cover items that
// were beyond the limit or have just been removed.
func (p *pageReader) awaitCommits(ctx context.Context) error {
	for _, stripe := range p.stripes {
		if err := p.engine.awaitCommit(ctx, p.engine.stripes[stripe].lastSyncCommit.Load()); err != nil {
			return err
		}
	}
	return p.engine.Err()
}
