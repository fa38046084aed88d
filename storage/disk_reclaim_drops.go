package storage

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// Keys are hashed, so a dropped token range leaves an equal share of garbage in every blob file. That share
// is usually below the ratio at which Pebble rewrites them. Once drops have removed enough of the store, the
// reclaimer therefore makes one pass: it compacts every table, and then lets Pebble rewrite as many
// bytes as the blob files hold. The pass continues under load and after a restart.

const (
	// maxStoredPerDropped limits the cost of passes: one begins when the store is at most this many
	// times as large as the dropped ranges.
	maxStoredPerDropped = 16
	// dropSettleTime lets the drops of one rebalance share a pass.
	dropSettleTime = time.Minute
	// Pebble aims at afterDropGarbageRatio during a pass. The pass ends slightly above it, because writes
	// keep adding garbage.
	afterDropGarbageRatio = .04
	passEndGarbageRatio   = .05
	// maxPassStepAttempts keeps a step that always times out from being repeated forever.
	maxPassStepAttempts = 3
)

// droppedSpace describes the drops that no finished pass has covered.
type droppedSpace struct {
	bytes    atomic.Int64 // changes under the latch of metaStripe, together with droppedBytesKey
	lastDrop atomic.Pointer[time.Time]
}

// noteDrop records that a drop has removed records of the given size.
func (e *engine) noteDrop(size int64) error {
	if size == 0 {
		return nil
	}
	e.dropped.lastDrop.Store(new(time.Now()))
	return e.addDroppedBytes(size)
}

func (e *engine) addDroppedBytes(delta int64) error {
	return e.commitMeta(context.Background(), false, func(b *batch) error {
		var value []byte
		if total := e.dropped.bytes.Add(delta); total > 0 {
			value = binary.BigEndian.AppendUint64(nil, uint64(total))
		}
		return b.setMeta(droppedBytesKey, value)
	})
}

// loadDroppedBytes runs during Open. A corrupt record only costs disk space.
func (e *engine) loadDroppedBytes() error {
	value, err := e.readMeta(droppedBytesKey)
	if len(value) == 8 {
		e.dropped.bytes.Store(int64(binary.BigEndian.Uint64(value)))
	}
	return ignoreCorruptRecord(err)
}

// dropPass is the progress of a pass. The zero value means that none is running.
type dropPass struct {
	covered  int64  // the part of droppedSpace.bytes that the pass reclaims
	from     []byte // the key from which tables remain to be compacted, or nil
	attempts int    // of the step at from
}

// isPassDue reports whether drops of the given size justify a pass.
func isPassDue(dropped int64, m *pebble.Metrics) bool {
	stored := m.Total().TablesSize + int64(m.BlobFiles.ValueSize)
	return dropped >= max(minReclaimBytes, stored/maxStoredPerDropped)
}

// reclaimDropped begins, continues or ends a pass.
func (r *reclaimer) reclaimDropped(ctx context.Context) error {
	e, pass := r.engine, &r.pass
	dropped, lastDrop := e.dropped.bytes.Load(), e.dropped.lastDrop.Load()
	if dropped == 0 || e.space.isFull() { // a full disk has its own sweep and garbage ratio
		return nil
	}
	isSettled := lastDrop == nil || time.Since(*lastDrop) >= dropSettleTime
	if pass.from == nil && isSettled && isPassDue(dropped-pass.covered, dbOf(e).Metrics()) {
		*pass = dropPass{covered: dropped, from: itemKeysStart}
	}
	allowance := &e.valueSeparation.eagerRewriteBytes
	if pass.from != nil {
		if err := r.compactDropped(ctx); err != nil {
			return err
		}
		allowance.Store(int64(dbOf(e).Metrics().BlobFiles.ValueSize))
	}
	if pass.covered == 0 {
		return nil
	}
	blobs := dbOf(e).Metrics().BlobFiles
	garbage := saturatingSub(blobs.ValueSize, blobs.ReferencedValueSize)
	if allowance.Load() > 0 && float64(garbage) > passEndGarbageRatio*float64(blobs.ValueSize) {
		e.checkBlobGarbage()
		return nil
	}
	allowance.Store(0)
	covered := pass.covered
	*pass = dropPass{}
	return e.addDroppedBytes(-covered)
}

// compactDropped compacts the tables that the pass has yet to reach. If the store is busy, it returns
// errReclaimInterrupted after one step. It also does so as soon as the disk is full.
func (r *reclaimer) compactDropped(ctx context.Context) error {
	if err := r.awaitBackupSnapshots(ctx); err != nil {
		return err
	}
	for pass := &r.pass; r.canFlush() && !r.engine.space.isFull(); {
		levels, err := dbOf(r.engine).SSTables()
		if err != nil {
			return err
		}
		end := divideRange(levels, pass.from, sweepEnd)[1]
		err = r.compactStep(ctx, pass.from, end)
		pass.attempts++
		isUnfinished := errors.Is(err, errReclaimInterrupted) || errors.Is(err, errRangeTooLarge)
		if err != nil && !isUnfinished {
			return err
		}
		if isUnfinished && pass.attempts < maxPassStepAttempts {
			break
		}
		if bytes.Equal(end, sweepEnd) {
			pass.from = nil
			return nil
		}
		pass.from, pass.attempts = end, 0
		if isUnfinished || r.isBusy() {
			break
		}
	}
	return errReclaimInterrupted
}
