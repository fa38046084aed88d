package storage

import (
	"context"
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
)

// MaxLeafLogAge is the age at which the leaf log is trimmed even if a replica may still need it.
const MaxLeafLogAge = 24 * time.Hour

const (
	logTrimInterval = 5 * time.Second
	// The log may take the space of logMemTables memtables, or 1/logDatabaseShare of the database if that is more.
	logMemTables, logDatabaseShare = 4, 50
)

// logLedger describes the stored leaf log. Pebble's estimates cannot replace it, because they omit the
// memtables and blob files.
type logLedger struct {
	startMillis int64      // the log has been trimmed before this time
	slices      []logSlice // in ascending order
}

// logSlice is the size of the records that the trimmer noticed during one slice. None belongs to a later slice.
type logSlice struct {
	number uint32
	bytes  int64
}

func (s logSlice) endMillis() int64 { return (int64(s.number) + 1) * logSliceMillis }

func (l *logLedger) totalBytes() (total int64) {
	for _, s := range l.slices {
		total += s.bytes
	}
	return total
}

func (l *logLedger) add(nowMillis, bytes int64) {
	if n := len(l.slices); n == 0 || l.slices[n-1].number < logSliceAt(nowMillis) {
		l.slices = append(l.slices, logSlice{number: logSliceAt(nowMillis)})
	}
	l.slices[len(l.slices)-1].bytes += bytes
}

// trim removes the slices that ended by neededFromMillis, and then the oldest ones until the rest fits in
// maxBytes. It returns their size. The ledger must not be empty.
func (l *logLedger) trim(nowMillis, neededFromMillis, maxBytes int64) (freed int64) {
	if max(l.slices[len(l.slices)-1].number, logSliceAt(l.startMillis)) > logSliceAt(nowMillis)+1 {
		maxBytes = 0 // the clock was set back, so the records would not age
	}
	excess := l.totalBytes() - maxBytes
	for len(l.slices) > 0 && (freed < excess || l.slices[0].endMillis() <= neededFromMillis) {
		freed += l.slices[0].bytes
		l.startMillis = min(l.slices[0].endMillis(), nowMillis)
		l.slices = l.slices[1:]
	}
	return freed
}

func (l *logLedger) encode() []byte {
	b := binary.BigEndian.AppendUint64(nil, uint64(l.startMillis))
	for _, s := range l.slices {
		b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(b, s.number), uint64(s.bytes))
	}
	return b
}

// decodeLogLedger returns an empty ledger if b is malformed.
func decodeLogLedger(b []byte) (l logLedger) {
	const entrySize = 4 + 8
	if len(b)%entrySize != 8 {
		return l
	}
	l.startMillis = int64(binary.BigEndian.Uint64(b))
	for entry := range slices.Chunk(b[8:], entrySize) {
		l.slices = append(l.slices, logSlice{binary.BigEndian.Uint32(entry), int64(binary.BigEndian.Uint64(entry[4:]))})
	}
	return l
}

// loadLeafLog runs during Open.
func (e *engine) loadLeafLog() error {
	stored, err := e.readMeta(leafLogLedgerKey)
	if err != nil && !errors.As(err, new(*CorruptRecordError)) {
		return err
	}
	e.leafLog.ledger = decodeLogLedger(stored)
	e.leafLog.startMillis.Store(e.leafLog.ledger.startMillis)
	found, err := e.hasKeys([]byte{leafLogPrefix}, []byte{leafLogPrefix + 1})
	if found {
		e.leafLog.newBytes.Add(1) // the ledger lacks the last records of the previous process
	}
	return err
}

// RunLeafLogTrimmer bounds the log of the large Merkle leaves. It runs until ctx is done, which must happen
// before the store is closed. Only one call may run at a time.
func (d Disk) RunLeafLogTrimmer(ctx context.Context) {
	for workers.Sleep(ctx, logTrimInterval) {
		if err := d.store.trimLeafLog(ctx); err != nil && ctx.Err() == nil {
			d.store.engine.logger.Warn("failed to trim the log of the Merkle leaves", "error", err)
		}
	}
}

func (s *Store) trimLeafLog(ctx context.Context) error {
	e, ledger := s.engine, &s.engine.leafLog.ledger
	if err := e.enterOp(); err != nil {
		return err
	}
	defer e.ops.exit()
	added, now := e.leafLog.newBytes.Swap(0), time.Now().UnixMilli()
	if added > 0 {
		ledger.add(now, added)
	}
	if len(ledger.slices) == 0 {
		return nil
	}
	// Every pair of owners has been synced up to the low watermarks.
	neededFrom := max(s.watermarks.lowestMillis(), now-MaxLeafLogAge.Milliseconds())
	freed := ledger.trim(now, neededFrom, e.maxLeafLogBytes())
	if added == 0 && freed == 0 {
		return nil
	}
	e.leafLog.startMillis.Store(ledger.startMillis)
	defer e.deletedBytes.Add(freed)
	return e.commitMeta(ctx, false, func(b *batch) error {
		if err := b.setMeta(leafLogLedgerKey, ledger.encode()); err != nil || freed == 0 {
			return err
		}
		end := appendLogSliceKey(nil, logSliceAt(ledger.startMillis))
		if ledger.startMillis == now && len(ledger.slices) == 0 { // the current slice is trimmed too
			end = []byte{leafLogPrefix + 1}
		}
		return b.DeleteRange([]byte{leafLogPrefix}, end, nil)
	})
}

func (e *engine) maxLeafLogBytes() int64 {
	if e.space.isNearlyFull() {
		return 0
	}
	return max(logMemTables*e.opts.MemTableBytes, int64(dbOf(e).Metrics().DiskSpaceUsage()/logDatabaseShare))
}

// lowestMillis returns the time of the lowest low watermark, or 0 if there are none.
func (ws *WatermarkStore) lowestMillis() int64 {
	all := ws.table.Load().byPartition
	if len(all) == 0 {
		return 0
	}
	lowest := int64(math.MaxInt64)
	for _, w := range all {
		lowest = min(lowest, w.LowWatermark.Millis())
	}
	return lowest
}

// dropLeafLog durably deletes the log records of a bucket that receives no more writes.
func (e *engine) dropLeafLog(ctx context.Context, bucket uint64) error {
	var prefixes [][]byte // at most one per slice
	for from := []byte{leafLogPrefix}; from != nil; {
		lower := from
		from = nil
		err := e.forEachValueSize(lower, appendLogSliceKey(nil, math.MaxUint32), func(key []byte, _ int) (bool, error) {
			if len(key) != leafLogKeySize {
				return true, nil
			}
			prefix := binary.BigEndian.AppendUint64(slices.Clone(key[:logSliceKeySize]), bucket)
			found, err := e.hasKeys(prefix, prefixEnd(prefix))
			if found {
				prefixes = append(prefixes, prefix)
			}
			from = appendLogSliceKey(nil, binary.BigEndian.Uint32(key[1:])+1)
			return false, err
		})
		if err != nil {
			return err
		}
	}
	if len(prefixes) == 0 {
		return nil
	}
	defer e.deletedBytes.Add(rangeDeletionBytes)
	return e.commitMeta(ctx, true, func(b *batch) (err error) {
		for _, prefix := range prefixes {
			err = errors.Join(err, b.DeleteRange(prefix, prefixEnd(prefix), nil))
		}
		return err
	})
}
