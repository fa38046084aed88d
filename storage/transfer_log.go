package storage

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/starling-db/starling/causal"
)

// TransferLog stores the progress of the token ranges that this node streams from other nodes:
// checkpoints while a transfer runs, and a completion record when it has finished.
type TransferLog struct {
	engine *engine
}

// Transfer identifies a range that an owner streams during a rebalance: the items of one
// replication group with tokens in [FirstToken, LastToken]. The range must consist of whole Merkle
// leaves. OriginEpoch is the ring epoch in which the range got its current set of owners (see
// ring.Epoch.Origin). This node may also have owned the range before that epoch.
type Transfer struct {
	FirstToken, LastToken uint64
	Group                 int // replication group, from 1 to 255
	OriginEpoch           uint64
}

// Validate returns an error if the token range or the replication group is invalid.
func (m Transfer) Validate() error {
	const leafOffsetMask = 1<<(64-LeafBits) - 1
	if m.FirstToken > m.LastToken || m.FirstToken&leafOffsetMask != 0 || m.LastToken&leafOffsetMask != leafOffsetMask ||
		m.Group < 1 || m.Group > 255 {
		return fmt.Errorf("storage: invalid range transfer: tokens %016x to %016x in replication group %d",
			m.FirstToken, m.LastToken, m.Group)
	}
	return nil
}

// CompletedTransfer records that a transfer has finished, and the number of source nodes that it
// was streamed from.
type CompletedTransfer struct {
	Transfer
	NumSources int
	// CoversDatacenters is true if the unread owners were covered at local_quorum; see ring.Epoch.CoversDatacenters.
	CoversDatacenters bool
}

// TransferProgress is a checkpoint for streaming a transfer from one source. It may lag behind the
// merged items, but is never ahead of them.
type TransferProgress struct {
	Transfer
	Source NodeID // the node from which the items are streamed
	// Epoch is the epoch in which streaming from this source began.
	Epoch uint64
	// LowWatermark is the source's low watermark when streaming began. GCThreshold is this node's
	// GC threshold at the time of the checkpoint.
	LowWatermark, GCThreshold causal.HLC
	// Cursor is the key of the last item that was received and stored, encoded like LeafItem.Key,
	// or nil. Done is set once all items from Source are stored.
	Cursor []byte
	Done   bool
}

const (
	transferFormat = 1
	// The second byte of a transfer key identifies the kind of record.
	transferCompleteKind = 'c'
	transferCoveringKind = 'd' // a completion record with CoversDatacenters
	transferProgressKind = 'p'
	transferKeySize      = 1 + 1 + 1 + 8 + 8 + 8
	maxCursorSize        = 8 + maxRangeKeySize
	// maxRangeKeySize is the maximum number of bytes that AppendRangeKey appends, reached when every
	// key byte is escaped.
	maxRangeKeySize = 8 + 2*MaxPartitionKeyBytes + 2 + 2*MaxSortKeyBytes + 2
)

// transferKey encodes 'v', kind, replication group, origin epoch, and the first and last token.
// Progress records append the source's node ID.
func transferKey(kind byte, m Transfer) []byte {
	key := binary.BigEndian.AppendUint64([]byte{transferPrefix, kind, byte(m.Group)}, m.OriginEpoch)
	key = binary.BigEndian.AppendUint64(key, m.FirstToken)
	return binary.BigEndian.AppendUint64(key, m.LastToken)
}

func decodeTransferKey(key []byte) (Transfer, error) {
	if len(key) < transferKeySize {
		return Transfer{}, fmt.Errorf("invalid key length: %d bytes", len(key))
	}
	m := Transfer{
		Group: int(key[2]), OriginEpoch: binary.BigEndian.Uint64(key[3:]),
		FirstToken: binary.BigEndian.Uint64(key[11:]), LastToken: binary.BigEndian.Uint64(key[19:]),
	}
	return m, m.Validate()
}

// MarkComplete durably marks transfers as complete and deletes their checkpoints. The completion
// records follow all earlier merges in the write-ahead log, so if a record survives a crash, the
// transfer's items do too.
func (tl *TransferLog) MarkComplete(ctx context.Context, completed ...CompletedTransfer) error {
	tl.engine.requests.restart(tl.engine.clock.Load())
	return tl.engine.commitMeta(ctx, true, func(b *batch) error {
		for _, c := range completed {
			if err := c.Validate(); err != nil {
				return err
			}
			key := transferKey(transferCompleteKind, c.Transfer)
			if c.CoversDatacenters {
				key = transferKey(transferCoveringKind, c.Transfer)
			}
			if err := errors.Join(b.set(key, transferFormat, binary.AppendUvarint(nil, uint64(c.NumSources))),
				stageDeleteProgress(b, c.Transfer)); err != nil {
				return err
			}
		}
		return nil
	})
}

// Sync waits until all writes that the Merkle trees reflect are durable.
func (tl *TransferLog) Sync(ctx context.Context) error {
	if err := tl.engine.enterOp(); err != nil {
		return err
	}
	defer tl.engine.ops.exit()
	return tl.engine.syncAll(ctx)
}

// SetProgress stores a checkpoint without an fsync; after a crash, streaming resumes from an
// earlier checkpoint. The checkpoint is durable no later than any subsequent record, such as the
// transfer's completion record.
func (tl *TransferLog) SetProgress(ctx context.Context, p TransferProgress) error {
	if err := p.Validate(); err != nil {
		return err
	}
	if n := len(p.Cursor); n > maxCursorSize {
		return &KeySizeError{Part: "range transfer cursor", Size: n, Max: maxCursorSize}
	}
	return tl.engine.commitMeta(ctx, false, func(b *batch) error {
		key := append(transferKey(transferProgressKind, p.Transfer), p.Source[:]...)
		body := binary.BigEndian.AppendUint64(nil, p.Epoch)
		body = binary.BigEndian.AppendUint64(body, uint64(p.LowWatermark))
		body = binary.BigEndian.AppendUint64(body, uint64(p.GCThreshold))
		return b.set(key, transferFormat, append(appendBool(body, p.Done), p.Cursor...))
	})
}

// Delete durably deletes the completion records and checkpoints of transfers.
func (tl *TransferLog) Delete(ctx context.Context, transfers ...Transfer) error {
	if len(transfers) == 0 {
		return nil
	}
	return tl.engine.commitMeta(ctx, true, func(b *batch) error {
		for _, m := range transfers {
			if err := errors.Join(b.Delete(transferKey(transferCompleteKind, m), nil),
				b.Delete(transferKey(transferCoveringKind, m), nil), stageDeleteProgress(b, m)); err != nil {
				return err
			}
		}
		return nil
	})
}

// Reset durably deletes a transfer's checkpoints, so that streaming starts over.
func (tl *TransferLog) Reset(ctx context.Context, m Transfer) error {
	return tl.engine.commitMeta(ctx, true, func(b *batch) error { return stageDeleteProgress(b, m) })
}

func stageDeleteProgress(b *batch, m Transfer) error {
	key := transferKey(transferProgressKind, m)
	return b.DeleteRange(key, prefixEnd(key), nil)
}

// Completed returns the completed transfers, sorted by CoversDatacenters, replication group, origin epoch and range.
// It omits corrupt records; streaming those ranges again costs only time.
func (tl *TransferLog) Completed() ([]CompletedTransfer, error) {
	var out []CompletedTransfer
	for _, kind := range []byte{transferCompleteKind, transferCoveringKind} {
		err := tl.forEachRecord([]byte{transferPrefix, kind}, func(m Transfer, key, body []byte) error {
			n, rest, err := decodeUvarint(body)
			if err != nil || len(rest) > 0 || len(key) != transferKeySize || n > 255 {
				return errors.New("invalid range transfer completion record")
			}
			out = append(out, CompletedTransfer{m, int(n), kind == transferCoveringKind})
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return out, nil
}

// Progress returns the checkpoint of each source of a transfer. It omits corrupt
// checkpoints, so those sources are streamed from the beginning.
func (tl *TransferLog) Progress(m Transfer) ([]TransferProgress, error) {
	const fixedSize = 8 + 8 + 8 + 1
	var out []TransferProgress
	err := tl.forEachRecord(transferKey(transferProgressKind, m), func(m Transfer, key, body []byte) error {
		if len(key) != transferKeySize+len(NodeID{}) || len(body) < fixedSize || body[24] > 1 {
			return errors.New("invalid range transfer progress record")
		}
		p := TransferProgress{
			Transfer: m, Source: NodeID(key[transferKeySize:]), Epoch: binary.BigEndian.Uint64(body),
			LowWatermark: causal.HLC(binary.BigEndian.Uint64(body[8:])),
			GCThreshold:  causal.HLC(binary.BigEndian.Uint64(body[16:])), Done: body[24] == 1,
		}
		if len(body) > fixedSize {
			p.Cursor = slices.Clone(body[fixedSize:])
		}
		out = append(out, p)
		return nil
	})
	return out, err
}

// Within returns the transfers of a replication group that lie within a token range and have a completion
// record or a checkpoint. Apart from their records, it reads a few keys per origin epoch.
func (tl *TransferLog) Within(group int, firstToken, lastToken uint64) (found []Transfer, err error) {
	if err := tl.engine.enterOp(); err != nil {
		return nil, err
	}
	defer tl.engine.ops.exit()
	for _, kind := range []byte{transferCompleteKind, transferCoveringKind, transferProgressKind} {
		keyAt := func(origin uint64) []byte {
			return transferKey(kind, Transfer{Group: group, OriginEpoch: origin, FirstToken: firstToken})
		}
		end := prefixEnd([]byte{transferPrefix, kind, byte(group)})
		for next := keyAt(0); next != nil && err == nil; {
			from := next
			next = nil
			err = tl.engine.forEachValueSize(from, end, func(key []byte, _ int) (bool, error) {
				switch m, err := decodeTransferKey(key); {
				case err != nil: // a corrupt key claims nothing
				case m.FirstToken < firstToken:
					next = keyAt(m.OriginEpoch)
				case m.FirstToken > lastToken && m.OriginEpoch < math.MaxUint64:
					next = keyAt(m.OriginEpoch + 1)
				case m.LastToken <= lastToken && !slices.Contains(found, m):
					found = append(found, m)
				}
				return next == nil, nil
			})
		}
	}
	return found, err
}

// forEachRecord calls decode for each transfer record with the given prefix. It logs and skips
// corrupt records, because the work that they describe can be repeated.
func (tl *TransferLog) forEachRecord(prefix []byte, decode func(m Transfer, key, body []byte) error) error {
	if err := tl.engine.enterOp(); err != nil {
		return err
	}
	defer tl.engine.ops.exit()
	return tl.engine.forEachRecord(prefix, prefixEnd(prefix), func(key, value []byte) (bool, error) {
		m, err := decodeTransferKey(key)
		var body []byte
		if err == nil {
			body, err = verifyHeader(key, value, transferFormat)
		}
		if err == nil {
			err = decode(m, key, body)
		}
		if err != nil {
			tl.engine.logger.Error("corrupt range transfer record; the range will be streamed again",
				"key", slices.Clone(key), "error", err)
		}
		return true, nil
	})
}
