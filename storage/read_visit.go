package storage

import (
	"context"
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/starling-db/starling/causal"
)

// ItemVisitor receives an item's key, in the encoding of LeafItem.Key, and its state. The key and the
// values are valid only during the call. Returning false rejects the item and ends the scan.
type ItemVisitor func(key []byte, state causal.State) (accepted bool)

// VisitRange is like Range, but passes the items to visit without copying them. The caller may expose
// what it saw only after VisitRange has returned nil, because the items are then durable. Of the options
// in r, only LimitItems, LimitBytes and SkipCorrupt apply.
func (s *Store) VisitRange(ctx context.Context, r RangeRequest, visit ItemVisitor) (exhausted bool, err error) {
	e := s.engine
	if err := e.enterOp(); err != nil {
		return false, err
	}
	defer e.ops.exit()
	p := pageReader{engine: e}
	bounds := r.bounds()
	numItems, size := 0, int64(0)
	exhausted = true
	err = walk(ctx, e, dbOf(e), bounds.lower, bounds.upper, false, func(it *pebble.Iterator) (bool, error) {
		// Check the limits before loading the value, which may be large.
		key, lazy := it.Key(), it.LazyValue()
		size += int64(len(key) + lazy.Len())
		if numItems > 0 && (numItems == r.LimitItems || r.LimitBytes > 0 && size > r.LimitBytes) {
			exhausted = false
			return false, nil
		}
		state, err := borrowState(e, it)
		if err != nil {
			if r.SkipCorrupt && errors.As(err, new(*CorruptRecordError)) {
				return true, ctx.Err()
			}
			return false, err
		}
		p.noteStripe(key)
		numItems++
		exhausted = visit(key[1:], state)
		return exhausted, ctx.Err()
	})
	if err == nil {
		err = p.awaitCommits(ctx)
	}
	return exhausted && err == nil, err
}

// borrowState verifies the iterator's record and returns its state, whose values alias the iterator's
// buffers.
func borrowState(e *engine, it *pebble.Iterator) (causal.State, error) {
	key := it.Key()
	value, err := it.ValueAndErr()
	if err != nil {
		return causal.State{}, e.readError(key, err)
	}
	if _, err := DecodeKey(key); err != nil {
		return causal.State{}, e.trackCorruption(&CorruptRecordError{Key: slices.Clone(key), RecordKind: "item key", Err: err})
	}
	r, err := decodeItem(key, value)
	if corrupt, ok := errors.AsType[*CorruptRecordError](err); ok {
		corrupt.Key = slices.Clone(key)
	}
	return r.state, e.trackCorruption(err)
}
