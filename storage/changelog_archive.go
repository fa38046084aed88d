package storage

import (
	"context"
	"errors"
	"math"
	"slices"

	"github.com/starling-db/starling/causal"
)

// NoArchive is the value to pass to SetArchivedUpTo when the cluster has no backup archive.
const NoArchive = math.MaxUint64

// SetArchivedUpTo records that the backup archive contains all of the cluster's changes up to h.
// exited lists the node processes (see Store.ProcessID) that exited before archiving all of their
// own changes.
//
// The store purges nothing newer than h, because a tombstone must be archived before it is removed.
// The store also rejects a new write at or below h from an exited process; a live process archives
// its own writes. Passing NoArchive with no exited processes lifts both restrictions.
func (sl *BackupChangeLog) SetArchivedUpTo(h causal.HLC, exited []uint64) {
	sl.archivedUpTo.Store(uint64(h))
	sl.exitedProcesses.Store(&exited)
}

// SetUploadedUpTo records that this node has uploaded its own changes up to h, or passes NoArchive. The store
// purges nothing newer than h either, because it must be able to replace a damaged file that awaits its upload.
func (sl *BackupChangeLog) SetUploadedUpTo(h causal.HLC) { sl.uploadedUpTo.Store(uint64(h)) }

// ArchivedUpTo returns the earlier of the timestamps last passed to SetArchivedUpTo and SetUploadedUpTo, or
// NoArchive.
func (sl *BackupChangeLog) ArchivedUpTo() causal.HLC {
	return causal.HLC(min(sl.archivedUpTo.Load(), sl.uploadedUpTo.Load()))
}

// archiveCutoff returns the timestamp at or below which a new write from the given node process
// (see Store.ProcessID) is too late to be included in the backup archive. The cutoff is zero unless
// that process has exited, because a live process archives its own writes.
func (sl *BackupChangeLog) archiveCutoff(process uint64) causal.HLC {
	if ended := sl.exitedProcesses.Load(); ended == nil || !slices.Contains(*ended, process) {
		return 0
	}
	return causal.HLC(sl.archivedUpTo.Load())
}

// ForEachItemInLeaves reads the items in the Merkle leaves r from a snapshot, in key order. It
// calls visit with each item's key (see AppendRangeKey) and encoded state. It returns once all
// visited versions are durable. The returned timestamp is an upper bound on their timestamps.
//
// An unreadable item ends the scan with *CorruptRecordError, because a backup without it would be
// incomplete. The scan periodically passes the number of bytes read to throttle, which may block.
func (sl *BackupChangeLog) ForEachItemInLeaves(
	ctx context.Context, r LeafRange, throttle func(bytes int) error, visit func(key, state []byte) error,
) (until causal.HLC, err error) {
	if err := sl.engine.enterOp(); err != nil {
		return 0, err
	}
	defer sl.engine.ops.exit()
	snapshot := dbOf(sl.engine).NewSnapshot()
	defer func() { err = errors.Join(err, snapshot.Close()) }()
	until = sl.engine.clock.Load().Latest()
	lower, upper := r.bounds(itemPrefix)
	read := 0
	err = forEachRecordIn(ctx, sl.engine, snapshot, lower, upper, false, func(key, value []byte) (bool, error) {
		record, err := decodeRecord(key, value)
		if err == nil && record.quarantined {
			err = errors.New("the item is quarantined and awaiting repair")
		}
		if err != nil {
			return false, &CorruptRecordError{Key: slices.Clone(key), RecordKind: "item", Err: err}
		}
		if read += len(key) + len(value); read >= throttleIntervalBytes {
			if err := errors.Join(ctx.Err(), throttle(read)); err != nil {
				return false, err
			}
			read = 0
		}
		return true, sl.emitRecord(key, value, func(_ uint64, key, state []byte) error { return visit(key, state) })
	})
	if err == nil {
		err = sl.engine.syncAll(ctx)
	}
	return until, err
}
