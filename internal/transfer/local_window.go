package transfer

import (
	"bytes"
	"context"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/storage"
)

// maxWindowBytes is the size of the items at which a localWindow stops reading ahead.
const maxWindowBytes = 4 * MaxPageBytes

// localWindow holds the hashes of up to one page of the local items that follow a reader's cursor. The
// hashes go in each page request, so that the source can omit the states that this node already has.
//
// The window slides with the cursor, so each local item is read once. That matters on a new owner,
// which receives client writes from the start: its few items span many of the source's pages.
//
// An outdated window is safe. An item that has changed since it was read includes its old state, and
// the source sends every item that is not in the window.
type localWindow struct {
	items []windowItem // in key order
	size  int          // the sum of the items' sizes
	// exhausted is set once the window has reached the end of the subrange.
	exhausted bool
}

type windowItem struct {
	key  []byte
	hash uint64
	size int
}

// advance removes the items up to cursor, and reads the local items that follow the remaining ones. It
// leaves out corrupt items, so that the source sends their states.
func (w *localWindow) advance(
	ctx context.Context, store Store, buckets []uint64, subrange storage.Transfer, cursor []byte,
) error {
	for len(w.items) > 0 && bytes.Compare(w.items[0].key, cursor) <= 0 {
		w.size -= w.items[0].size
		w.items = w.items[1:]
	}
	if w.exhausted {
		return nil
	}
	if n := len(w.items); n > 0 {
		cursor = w.items[n-1].key
	}
	for _, bucket := range buckets {
		start, end, ok := scanBounds(subrange, bucket, cursor)
		if !ok {
			continue
		}
		if len(w.items) == MaxPageItems || w.size >= maxWindowBytes {
			return nil
		}
		exhausted, err := store.VisitRange(ctx, storage.RangeRequest{
			Bucket: bucket, Start: start, End: end, SkipCorrupt: true,
			LimitItems: MaxPageItems - len(w.items), LimitBytes: int64(maxWindowBytes - w.size),
		}, w.add)
		if err != nil || !exhausted {
			return err
		}
	}
	w.exhausted = true
	return nil
}

func (w *localWindow) add(key []byte, state causal.State) bool {
	item := windowItem{key: slices.Clone(key), hash: ItemHash(key, state.Digest()), size: len(key) + state.Size()}
	w.items = append(w.items, item)
	w.size += item.size
	return true
}

func (w *localWindow) hashes() []uint64 {
	hashes := make([]uint64, len(w.items))
	for i := range w.items {
		hashes[i] = w.items[i].hash
	}
	return hashes
}

func (w *localWindow) contains(key []byte) bool {
	_, found := slices.BinarySearchFunc(w.items, key, func(item windowItem, key []byte) int {
		return bytes.Compare(item.key, key)
	})
	return found
}
