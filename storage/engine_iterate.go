package storage

import (
	"context"
	"errors"

	"github.com/cockroachdb/pebble/v2"
)

// visitor is called for each record of a scan, and returns false to stop the scan. key and value
// are valid only during the call.
type visitor func(key, value []byte) (more bool, err error)

// forEachRecord visits the keys in [lower, upper).
func (e *engine) forEachRecord(lower, upper []byte, visit visitor) error {
	return forEachRecordIn(context.Background(), e, dbOf(e), lower, upper, false, visit)
}

// forEachRecordIn is like forEachRecord, but reads from src, which is the database or a snapshot.
// It can also scan in reverse.
func forEachRecordIn(
	ctx context.Context, e *engine, src pebble.Reader, lower, upper []byte, reverse bool, visit visitor,
) error {
	return walk(ctx, e, src, lower, upper, reverse, func(it *pebble.Iterator) (bool, error) {
		value, err := it.ValueAndErr()
		if err != nil {
			return false, e.readError(it.Key(), err)
		}
		return visit(it.Key(), value)
	})
}

// walk positions an iterator at each key in [lower, upper) until visit returns false or an error.
func walk(
	ctx context.Context, e *engine, src pebble.Reader, lower, upper []byte, reverse bool,
	visit func(*pebble.Iterator) (more bool, err error),
) (err error) {
	it, err := src.NewIterWithContext(ctx, &pebble.IterOptions{LowerBound: lower, UpperBound: upper})
	if err != nil {
		return e.readError(lower, err)
	}
	defer func() {
		if cerr := closeIterator(e, it); err == nil && cerr != nil {
			err = e.readError(lower, cerr)
		}
	}()
	first, next := it.First, it.Next
	if reverse {
		first, next = it.Last, it.Prev
	}
	for ok := first(); ok; ok = next() {
		if more, err := visit(it); err != nil || !more {
			return err
		}
	}
	// A disk error takes precedence over the context's error.
	if err := it.Error(); err != nil {
		return e.readError(lower, err)
	}
	return ctx.Err()
}

// forEachValueSize visits the keys in [lower, upper) with their value sizes, without reading blob
// files.
func (e *engine) forEachValueSize(
	lower, upper []byte, visit func(key []byte, size int) (more bool, err error),
) (err error) {
	return walk(context.Background(), e, dbOf(e), lower, upper, false, func(it *pebble.Iterator) (bool, error) {
		value := it.LazyValue()
		return visit(it.Key(), value.Len())
	})
}

// hasKeys reports whether there is a key in [lower, upper).
func (e *engine) hasKeys(lower, upper []byte) (found bool, err error) {
	err = e.forEachValueSize(lower, upper, func([]byte, int) (bool, error) {
		found = true
		return false, nil
	})
	return found, err
}

// throttleIntervalBytes is the number of bytes that a scan reads between calls to its throttle
// function.
const throttleIntervalBytes = 256 << 10

// forEachItemInLeaves visits the items in the range r of Merkle leaves. It periodically calls
// throttle with the number of bytes read since the previous call. throttle may block, and its error
// aborts the scan.
func forEachItemInLeaves(
	ctx context.Context, e *engine, src pebble.Reader, r LeafRange,
	throttle func(bytes int) error, visit func(key, value []byte),
) error {
	lower, upper := r.bounds(itemPrefix)
	read := 0
	err := forEachRecordIn(ctx, e, src, lower, upper, false, func(key, value []byte) (bool, error) {
		if read += len(key) + len(value); read >= throttleIntervalBytes {
			if err := errors.Join(ctx.Err(), throttle(read)); err != nil {
				return false, err
			}
			read = 0
		}
		visit(key, value)
		return true, nil
	})
	if err != nil {
		return err
	}
	return errors.Join(ctx.Err(), throttle(read))
}

// noThrottle is the throttle function for scans that must not be delayed.
func noThrottle(int) error { return nil }
