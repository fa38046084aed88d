package transfer

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// Page size limits. A page with a single item may exceed MaxPageBytes.
const (
	MaxPageItems = 512
	MaxPageBytes = 256 << 10
)

// ItemHash identifies an item in a particular state. The receiving node sends the hashes of its own
// items, so that the source can omit the states that the receiver already has.
func ItemHash(key []byte, state causal.Digest) uint64 {
	return storage.ItemHash(key, state).A
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Checksum returns the CRC-32C of the items' keys, states and lengths.
func Checksum(items []*peerpb.ComparedItem) uint32 {
	var sum uint32
	var sizes [8]byte
	for _, item := range items {
		binary.BigEndian.PutUint32(sizes[:], uint32(len(item.GetKey())))
		binary.BigEndian.PutUint32(sizes[4:], uint32(len(item.GetState())))
		sum = crc32.Update(sum, castagnoli, sizes[:])
		sum = crc32.Update(sum, castagnoli, item.GetKey())
		sum = crc32.Update(sum, castagnoli, item.GetState())
	}
	return sum
}

func totalItemBytes(items []*peerpb.ComparedItem) (n int) {
	for _, item := range items {
		n += len(item.GetKey()) + len(item.GetState())
	}
	return n
}

// ErrInvalidPage indicates a malformed page or page request.
var ErrInvalidPage = errors.New("transfer: invalid page")

// decodePage validates a page and appends its items to merges in key order, omitting the items
// already stored locally. The page is untrusted: each item must follow the cursor, lie within the
// subrange, and have the token that its key hashes to. Only the items in sr.window, whose hashes this
// node sent in the request, may arrive without a state.
func (sr *sourceReader) decodePage(
	merges []storage.MergeRequest, page *peerpb.PullRangeReply, watermarks causal.State,
) ([]storage.MergeRequest, error) {
	items, size := page.GetItems(), totalItemBytes(page.GetItems())
	switch {
	case len(items) > MaxPageItems, len(items) > 1 && size > MaxPageBytes:
		return nil, fmt.Errorf("%w: got %d items totaling %d bytes (maximum %d items and %d bytes)",
			ErrInvalidPage, len(items), size, MaxPageItems, MaxPageBytes)
	case page.GetMore() && len(items) == 0:
		return nil, fmt.Errorf("%w: the page is empty but is not the last one", ErrInvalidPage)
	case Checksum(items) != page.GetSum():
		return nil, fmt.Errorf("%w: checksum mismatch", ErrInvalidPage)
	}
	last := sr.cursor
	for _, item := range items {
		if last != nil && bytes.Compare(item.GetKey(), last) <= 0 {
			return nil, fmt.Errorf("%w: keys are not sorted", ErrInvalidPage)
		}
		last = item.GetKey()
		key, err := storage.DecodeLeafItemKey(item.GetKey())
		if err != nil {
			return nil, fmt.Errorf("%w: %w", ErrInvalidPage, err)
		}
		if key.Token < sr.subrange.FirstToken || key.Token > sr.subrange.LastToken ||
			key.Token != uint64(ring.TokenOf(key.Bucket, key.Partition)) {
			return nil, fmt.Errorf("%w: an item is outside the requested range", ErrInvalidPage)
		}
		if len(item.GetState()) == 0 {
			if !sr.window.contains(item.GetKey()) {
				return nil, fmt.Errorf(
					"%w: an item was sent without its contents, but this node did not report having a copy",
					ErrInvalidPage)
			}
			continue
		}
		state, err := causal.DecodeState(item.GetState())
		if err != nil {
			return nil, fmt.Errorf("%w: %w", ErrInvalidPage, err)
		}
		policy, keep, err := sr.streamer.opts.Catalog.Policy(key.Bucket, sr.task.Group)
		if err != nil {
			return nil, err
		}
		if keep {
			state.Floor, state.PurgeLevel = watermarks.Floor, watermarks.PurgeLevel
			merges = append(merges, storage.MergeRequest{
				Key: key, Policy: policy, State: state, Group: sr.task.Group, Background: true,
				Sync: true, Epoch: sr.epoch,
			})
		}
	}
	return merges, nil
}

// scanBounds returns the Store.VisitRange bounds that select the bucket's unread items in token range m.
// cursor is the last key already read, including its bucket ID prefix, or nil. ok is false if the
// bounds are empty.
func scanBounds(m storage.Transfer, bucket uint64, cursor []byte) (start, end []byte, ok bool) {
	start, end = storage.TokenRangeBounds(m.FirstToken, m.LastToken)
	if len(cursor) < 8 {
		return start, end, true
	}
	switch cursorBucket := binary.BigEndian.Uint64(cursor); {
	case bucket < cursorBucket:
		return nil, nil, false
	case bucket == cursorBucket:
		if next := append(slices.Clone(cursor[8:]), 0); bytes.Compare(next, start) > 0 {
			start = next
		}
	}
	return start, end, end == nil || bytes.Compare(start, end) < 0
}
