package storage

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/starling-db/starling/internal/protocol/merkle"
)

// ErrLeafLogUnusable means that a read of a leaf log reached its limit, or that the log or the leaf is
// damaged. The caller must compare the leaf's items instead.
var ErrLeafLogUnusable = errors.New("storage: the log of the Merkle leaf cannot be used")

// logSeekBytes is the nominal cost of finding a leaf's records in a slice.
const logSeekBytes = 64

// LeafLogView is a snapshot of a leaf's hash, log and items. It is not safe for concurrent use. Its keys are
// encoded as LeafItem.Key.
type LeafLogView struct {
	// BytesRead is the amount that the view's methods have read.
	BytesRead int

	engine   *engine
	leaf     leafID
	hash     merkle.Hash
	snapshot handle
}

func readerOf(v *LeafLogView) pebble.Reader { return v.snapshot.pointer.(*pebble.Snapshot) }

// LogStartMillis returns the time, in milliseconds since 1970, before which the leaf log has been trimmed.
func (mt *MerkleTrees) LogStartMillis() int64 { return mt.engine.leafLog.startMillis.Load() }

// ScanBytes estimates the bytes that a Scan of a bucket's leaf reads if it uses summaries.
func (mt *MerkleTrees) ScanBytes(bucket uint64, leaf int) int64 {
	const recordOverheadBytes = 96
	l := mt.engine.merkleLeaves.getSized(leafID{bucket, uint16(leaf)})
	return l.Items*recordOverheadBytes + min(max(l.bytes, 0), l.Items*int64(mt.engine.opts.minSummarizedBytes))
}

// ViewLog calls use with a view of a bucket's leaf, which is valid during the call. No latch is held
// meanwhile. ViewLog returns ErrLeafLogUnusable if the leaf has a quarantined item, which no hash covers.
func (mt *MerkleTrees) ViewLog(ctx context.Context, bucket uint64, leaf int, use func(*LeafLogView) error) error {
	e, k := mt.engine, leafID{bucket, uint16(leaf)}
	if err := e.enterOp(); err != nil {
		return err
	}
	defer e.ops.exit()
	// Under the latch, the hash in memory includes exactly the changes that the snapshot has.
	if err := e.lockStripes(ctx, k.stripe()); err != nil {
		return err
	}
	hash, snapshot := e.merkleLeaves.get(k).Hash, dbOf(e).NewSnapshot()
	e.stripes.unlock(k.stripe())
	damaged, err := mt.HasQuarantinedItems([]uint64{bucket}, leaf, leaf)
	if damaged {
		err = ErrLeafLogUnusable
	}
	if err == nil {
		err = use(&LeafLogView{engine: e, leaf: k, hash: hash, snapshot: handle{snapshot}})
	}
	return errors.Join(err, snapshot.Close())
}

// Changes visits each logged change from sinceMillis on, and returns the leaf's base: its hash minus those
// changes. Later logged writes do not alter the base. A key is valid only during its visit. Changes returns
// ErrLeafLogUnusable once BytesRead exceeds maxBytes, or if a record is corrupt.
func (v *LeafLogView) Changes(
	ctx context.Context, sinceMillis int64, maxBytes int, visit func(key []byte, change merkle.Hash) error,
) (base merkle.Hash, err error) {
	base = v.hash
	itemKey := v.leaf.dbKey()[1:]
	err = v.forEachLogRecord(ctx, sinceMillis, func(key, value []byte) error {
		body, err := verifyHeader(key, value, leafLogFormat)
		if err != nil || v.BytesRead > maxBytes {
			return ErrLeafLogUnusable
		}
		for len(body) > 0 {
			suffix, change, rest, err := decodeLogEntry(body)
			if err != nil {
				return ErrLeafLogUnusable
			}
			itemKey = append(itemKey[:leafKeySize-1], suffix...)
			if err := visit(itemKey, change); err != nil {
				return err
			}
			base, body = base.Sub(change), rest
		}
		return ctx.Err()
	})
	return base, err
}

// forEachLogRecord visits the leaf's records from sinceMillis on. It seeks past those of other leaves.
func (v *LeafLogView) forEachLogRecord(
	ctx context.Context, sinceMillis int64, visit func(key, value []byte) error,
) (err error) {
	e, lower := v.engine, appendLogTimeKey(nil, sinceMillis, v.leaf)
	it, err := readerOf(v).NewIterWithContext(ctx, &pebble.IterOptions{
		LowerBound: lower, UpperBound: appendLogSliceKey(nil, math.MaxUint32),
	})
	if err != nil {
		return e.readError(lower, err)
	}
	defer func() {
		if closeErr := closeIterator(e, it); closeErr != nil {
			err = e.readError(lower, closeErr)
		}
	}()
	var prefix []byte
	for ok := it.First(); ok; {
		if len(it.Key()) != leafLogKeySize {
			return ErrLeafLogUnusable
		}
		slice := binary.BigEndian.Uint32(it.Key()[1:])
		prefix = appendLogLeafKey(prefix[:0], slice, v.leaf)
		if order := bytes.Compare(it.Key()[:len(prefix)], prefix); order != 0 {
			if order > 0 {
				prefix = appendLogLeafKey(prefix[:0], slice+1, v.leaf)
			}
			v.BytesRead += logSeekBytes
			ok = it.SeekGE(prefix)
			continue
		}
		value, err := it.ValueAndErr()
		if err != nil {
			return e.readError(it.Key(), err)
		}
		v.BytesRead += leafLogKeySize + len(value)
		if err := visit(it.Key(), value); err != nil {
			return err
		}
		ok = it.Next()
	}
	return nil
}

// ItemHash returns an item's contribution to the leaf's hash, which is zero if the item does not exist. It
// returns ErrLeafLogUnusable if the item is damaged.
func (v *LeafLogView) ItemHash(ctx context.Context, key []byte) (hash merkle.Hash, err error) {
	item := &ScannedItem{engine: v.engine}
	only := singleKeyRange(slices.Concat([]byte{itemPrefix}, key))
	err = scanItems(ctx, readerOf(v), only, true, item, func() (bool, error) {
		hash = ItemHash(item.Key, item.state.Digest())
		return false, nil
	})
	v.BytesRead += item.stats.BytesRead
	if err == nil && item.stats.Damaged {
		err = ErrLeafLogUnusable
	}
	return hash, err
}
