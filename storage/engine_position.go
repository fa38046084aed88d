package storage

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
)

// LogPosition tracks the position of the write-ahead log to detect disk rollbacks. Pebble assigns a
// sequence number to every change, and resumes from the last one when it opens a database. The
// position at startup is therefore at least that of every synced change, unless the directory was
// rolled back or the log lost data.
type LogPosition struct {
	engine       *engine
	seqNumAtOpen uint64 // Pebble's sequence number at Open
	// positionAtOpen is the log position at Open: seqNumAtOpen plus offset.
	positionAtOpen uint64
	// offset is added to Pebble's sequence numbers to form positions. AdvanceTo raises it after a
	// disk rollback. Only its durable value is used.
	offset monotonicValue
	// syncedSeqNum is Pebble's sequence number after the last synced change to an item or a Paxos
	// promise. Only syncLoop writes it.
	syncedSeqNum atomic.Uint64
}

// AtOpen is the position of the log when the directory was opened.
func (p *LogPosition) AtOpen() uint64 { return p.positionAtOpen }

// Acknowledged returns the log position after the last item write that this process made durable,
// or 0 if there is none or the store has failed. Barring a rollback, the log position will be at
// least this high when the directory is next opened.
func (p *LogPosition) Acknowledged() uint64 {
	if synced := p.syncedSeqNum.Load(); synced > 0 && p.engine.Err() == nil {
		return synced + p.offset.durable.Load()
	}
	return 0
}

// AdvanceTo durably ensures that the log position is at least the given value whenever the
// directory is opened again. A node calls it after detecting a disk rollback, because its peers
// still remember the higher position.
func (p *LogPosition) AdvanceTo(to uint64) error {
	return p.engine.raiseMonotonic(context.Background(), &p.offset, max(to, p.seqNumAtOpen)-p.seqNumAtOpen)
}

// load determines the log position during Open. It applies an empty batch, which receives
// the sequence number of the next change.
func (p *LogPosition) load() error {
	if err := p.engine.loadMonotonic(&p.offset, positionOffsetKey); err != nil {
		return err
	}
	probe := dbOf(p.engine).NewBatch()
	if err := errors.Join(probe.LogData(nil, nil), dbOf(p.engine).Apply(probe, pebble.NoSync)); err != nil {
		return p.engine.fail(err)
	}
	p.seqNumAtOpen = uint64(probe.SeqNum())
	p.positionAtOpen = p.seqNumAtOpen + p.offset.durable.Load()
	return probe.Close()
}

// setEndSeqNum sets c.endSeqNum if the applied batch changes items or Paxos promises. If a batch is
// larger than half a memtable, Pebble takes over its contents, and the batch no longer reports a
// sequence number. In that case, setEndSeqNum applies an empty marker batch and uses that batch's
// number.
func (e *engine) setEndSeqNum(c *inFlightCommit) error {
	switch seqNum := uint64(c.batch.SeqNum()); {
	case len(c.batch.recordChanges) == 0 && len(c.batch.promiseChanges) == 0:
	case seqNum > 0:
		c.endSeqNum = seqNum + uint64(c.batch.Count())
	default:
		c.seqNumBatch = e.newBatch()
		if err := errors.Join(c.seqNumBatch.LogData(nil, nil), dbOf(e).ApplyNoSyncWait(batchOf(c.seqNumBatch),
			pebble.Sync)); err != nil {
			return err
		}
		c.endSeqNum = uint64(c.seqNumBatch.SeqNum())
	}
	return nil
}
