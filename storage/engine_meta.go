package storage

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/starling-db/starling/causal"
)

const (
	metaFormat     = 1
	maxMetaNameLen = 255
	// MaxMetaSize is the maximum size of a metadata record, in bytes.
	MaxMetaSize = 64 << 20
)

// Keys of the store's system records.
var (
	// nodeIDKey holds the ID of the node that created the database.
	nodeIDKey = []byte{systemPrefix, 'o', 'w', 'n', 'e', 'r'}
	// hlcBoundKey holds a timestamp that the node's hybrid logical clock has not exceeded; see
	// Store.SetHLCBound.
	hlcBoundKey = []byte{systemPrefix, 'h', 'l', 'c'}
	// closedTimestampKey holds the closed timestamp, at or below which new writes are rejected.
	closedTimestampKey = []byte{systemPrefix, 'a', 't', 't', 'e', 's', 't'}
	// positionOffsetKey holds LogPosition.offset, which is added to Pebble's sequence numbers to
	// form the write-ahead log positions that detect disk rollbacks.
	positionOffsetKey = []byte{systemPrefix, 'l', 'o', 'g'}
	// rollbackCountKey holds ActorAllocator.rollbackCount, the number of disk rollbacks detected.
	rollbackCountKey = []byte{systemPrefix, 'a', 'c', 't', 'o', 'r', 's'}
	// defaultLeafModTimeKey holds the modification time that continuous backup assumes for Merkle
	// leaves that were stored without one. See BackupChangeLog.defaultLeafModTime.
	defaultLeafModTimeKey = []byte{systemPrefix, 's', 'l', 'i', 'c', 'e'}
	// journalStartKey holds the time after which the backup journal lists every written key.
	journalStartKey = append([]byte{systemPrefix}, "journal"...)
	// leafLogLedgerKey holds the logLedger.
	leafLogLedgerKey = append([]byte{systemPrefix}, "leaflog"...)
	// summaryMarkerKey holds the value with which Open detects stale summaries, which are copies of
	// large records without their values. See engine.summaryMarker.
	summaryMarkerKey = []byte{systemPrefix, 'o', 'p', 't', 's'}
	// cleanShutdownKey exists only after a clean shutdown, and means that the Merkle leaves are
	// correct.
	cleanShutdownKey = []byte{systemPrefix, 't', 'r', 'e', 'e'}
	// recountKey exists while the Merkle leaves may disagree with their items.
	recountKey = append([]byte{systemPrefix}, "recount"...)
	// lastRunKey holds the value with which Open detects a downgrade. See engine.recordRun.
	lastRunKey = append([]byte{systemPrefix}, "run"...)
	// purgeMigrationKey holds the item key at which Purger.Migrate resumes, until it is done.
	purgeMigrationKey = append([]byte{systemPrefix}, "purge-from"...)
	// purgeCountsKey holds the approximate length of each bucket's purge queue.
	purgeCountsKey = append([]byte{systemPrefix}, "purge-counts"...)
	// discardedUpToKey holds the due time after which Purger.Discard resumes.
	discardedUpToKey = append([]byte{systemPrefix}, "discarded-to"...)
	// droppedBytesKey holds the size of the dropped ranges whose space has yet to be reclaimed.
	droppedBytesKey = append([]byte{systemPrefix}, "dropped"...)
	// droppedRangesKey holds the rest of the dropLedger.
	droppedRangesKey = append([]byte{systemPrefix}, "dropped-ranges"...)
)

// SetMeta durably stores a named metadata record. The name must have 1 to 255 bytes, and the value
// at most MaxMetaSize. A nil value deletes the record.
func (s *Store) SetMeta(name string, value []byte) error { return s.engine.setMeta(name, value, true) }

// SetMetaNoSync is like SetMeta, but does not fsync. The record becomes durable with the next
// synced write; a crash before then may lose it.
func (s *Store) SetMetaNoSync(name string, value []byte) error {
	if err := s.engine.setMeta(name, value, false); err != nil {
		return err
	}
	s.engine.noSyncMetaWritten.Add(1)
	return nil
}

// MetaSyncProgress returns the number of successful calls of SetMetaNoSync since Open, and how many of
// them a later synced write has made durable. A record is durable once durable has reached the value
// that written had after the record's call.
func (s *Store) MetaSyncProgress() (written, durable uint64) {
	durable = s.engine.noSyncMetaDurable.Load()
	return s.engine.noSyncMetaWritten.Load(), durable
}

func (e *engine) setMeta(name string, value []byte, sync bool) error {
	if err := checkMeta(name, value); err != nil {
		return err
	}
	return e.commitMeta(context.Background(), sync, func(b *batch) error { return b.setMeta(metaKey(name), value) })
}

func checkMeta(name string, value []byte) error {
	if n := len(name); n < 1 || n > maxMetaNameLen {
		return &KeySizeError{Part: "metadata record name", Size: n, Min: 1, Max: maxMetaNameLen}
	}
	if n := len(value); n > MaxMetaSize {
		return &KeySizeError{Part: "document", Size: n, Max: MaxMetaSize}
	}
	return nil
}

// Meta returns a metadata record, or nil if it does not exist.
func (s *Store) Meta(name string) ([]byte, error) { return s.engine.getMeta(name) }

// getMeta reads a metadata record and waits until it is durable.
func (e *engine) getMeta(name string) ([]byte, error) {
	if err := e.enterOp(); err != nil {
		return nil, err
	}
	defer e.ops.exit()
	value, err := e.readMeta(metaKey(name))
	if err != nil {
		return nil, err
	}
	return value, e.awaitCommit(context.Background(), e.stripes[metaStripe].lastSyncCommit.Load())
}

// HLCBound returns the highest bound that SetHLCBound has persisted in this directory, or zero.
func (s *Store) HLCBound() causal.HLC { return causal.HLC(s.engine.hlcBound.durable.Load()) }

// SetHLCBound durably records h as an upper bound on the timestamps that the node's hybrid logical
// clock issues. After a restart, the clock resumes from the bound, so it never goes backward. The
// call has no effect if the stored bound is already higher. If ctx ends first, the bound may still be
// stored.
func (s *Store) SetHLCBound(ctx context.Context, h causal.HLC) error {
	return s.engine.raiseMonotonic(ctx, &s.engine.hlcBound, uint64(h))
}

// checkNodeID verifies that the database and the identity file have the same node ID, to detect a
// directory assembled from two nodes. On the first start, it stores the ID and then sets
// DatabaseCreated in the identity file.
func (e *engine) checkNodeID() error {
	id, ready := e.dir.identity.Load().NodeID, e.dir.identity.Load().DatabaseCreated
	owner, err := e.readMeta(nodeIDKey)
	if err != nil {
		return err
	}
	switch {
	case owner != nil && !bytes.Equal(owner, id[:]):
		return &IdentityError{
			Path:   e.dir.identityPath(),
			Detail: fmt.Sprintf("the identity file has node id %x, but the database belongs to node %x", id, owner),
		}
	case ready && owner == nil:
		return &IdentityError{Path: e.dir.identityPath(), Detail: "the database has no node id"}
	case ready:
		return nil
	}
	err = e.commitMeta(context.Background(), true, func(b *batch) error { return b.setMeta(nodeIDKey, id[:]) })
	if err != nil {
		return err
	}
	if err := e.dir.syncAncestors(); err != nil {
		return err
	}
	return e.dir.updateIdentity(func(r *identityRecord) error {
		r.DatabaseCreated = true
		return nil
	})
}

func metaKey(name string) []byte { return append([]byte{metaPrefix}, name...) }

// commitMeta calls fill to populate a batch, and applies the batch. The batch must not contain
// items. With sync, it waits for the fsync even if ctx is canceled, so that the caller's in-memory
// state cannot lag behind the disk.
func (e *engine) commitMeta(ctx context.Context, sync bool, fill func(*batch) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	return e.commitSync(context.WithoutCancel(ctx), func() (*inFlightCommit, error) {
		b := e.newBatch()
		if err := fill(b); err != nil {
			return nil, errors.Join(err, b.Close())
		}
		return e.apply(b, sync, metaStripe)
	}, metaStripe)
}

// set adds a record to the batch, prefixing body with a header.
func (b *batch) set(key []byte, format byte, body []byte) error {
	value := append(appendHeader(make([]byte, 0, headerSize+len(body)), format), body...)
	setChecksum(value, key)
	return b.Set(key, value, nil)
}

// setMeta sets a metadata or system record, or deletes it if value is nil.
func (b *batch) setMeta(key, value []byte) error {
	if value == nil {
		return b.Delete(key, nil)
	}
	return b.set(key, metaFormat, value)
}

// readMeta returns the verified body of a metadata or system record, or nil if it does not exist.
func (e *engine) readMeta(key []byte) ([]byte, error) {
	value, err := e.read(key)
	if err != nil || value == nil {
		return nil, err
	}
	b, err := verifyHeader(key, value, metaFormat)
	if err != nil {
		return nil, &CorruptRecordError{Key: key, RecordKind: "document", Err: err}
	}
	return b, nil
}
