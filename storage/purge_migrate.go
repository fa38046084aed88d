package storage

import (
	"context"
	"errors"
	"slices"
)

// stagePurgeMigration makes b discard the purge queue, and start a migration unless the store is
// empty. Releases 0.1 to 0.3 ignore the queue, so it is out of date after one of them has run.
func (e *engine) stagePurgeMigration(b *batch) error {
	start, end := []byte{purgeQueuePrefix}, []byte{purgeQueuePrefix + 1}
	hasEntries, err := e.hasKeys(start, end)
	if err == nil && hasEntries {
		e.deletedBytes.Add(rangeDeletionBytes)
		err = errors.Join(b.DeleteRange(start, end, nil), b.Delete(purgeCountsKey, nil))
	}
	if err != nil {
		return err
	}
	hasItems, err := e.hasKeys(itemKeysStart, itemKeysEnd)
	if err != nil || !hasItems {
		return err
	}
	return b.setMeta(purgeMigrationKey, itemKeysStart)
}

// Migrate completes the purge queue of a directory that release 0.1, 0.2 or 0.3 has used, by reading
// every item once. It returns at once if the queue is complete. Writes and Purge may run meanwhile,
// but calls must not overlap. After an error or a restart, the next call resumes the scan.
//
// Migrate periodically passes the number of bytes read to throttle, which may block. If the disk has
// no spare space for entries, it purges the garbage that is already due and returns *DiskFullError.
func (p *Purger) Migrate(ctx context.Context, throttle func(bytes int) error) error {
	if !p.migrating.Load() {
		return nil
	}
	if err := p.engine.enterOp(); err != nil {
		return err
	}
	defer p.engine.ops.exit()
	from, err := p.migrationPosition()
	for err == nil && from != nil {
		from, err = p.migratePage(ctx, from, throttle)
	}
	if errors.Is(err, ErrDiskFull) && p.buckets.Load() != nil {
		_, sweepErr := p.trees.Recount(ctx, LeafRange{WholeStore: true}, throttle) // see garbageSweep
		return errors.Join(err, sweepErr)
	}
	if err == nil {
		err = p.engine.syncAll(ctx)
	}
	p.migrating.Store(err != nil)
	return err
}

// migrationPosition returns the item key at which the migration resumes, or nil if it is complete.
func (p *Purger) migrationPosition() ([]byte, error) {
	position, err := p.engine.readMeta(purgeMigrationKey)
	if errors.As(err, new(*CorruptRecordError)) {
		return itemKeysStart, nil
	}
	return position, err
}

// migratePage queues the items of one page. It stores and returns the start of the next page, or nil.
func (p *Purger) migratePage(ctx context.Context, from []byte, throttle func(int) error) (next []byte, err error) {
	var entries []purgeEntry
	read := 0
	err = p.engine.forEachRecord(from, itemKeysEnd, func(key, value []byte) (bool, error) {
		if read >= throttleIntervalBytes {
			next = slices.Clone(key)
			return false, nil
		}
		read += len(key) + len(value)
		r, err := decodeRecord(key, value)
		if err == nil && len(key) >= minItemKeySize && r.queueTimes() != (queueTimes{}) {
			entries = append(entries, purgeEntry{itemKey: slices.Clone(key)})
		}
		return true, nil
	})
	if err != nil {
		return nil, err
	}
	if err := p.processEntries(ctx, entries, p.stageMigrated, noThrottle); err != nil {
		return nil, err
	}
	// The position follows the entries in the write-ahead log, so neither needs a sync.
	err = p.engine.commitMeta(ctx, false, func(b *batch) error { return b.setMeta(purgeMigrationKey, next) })
	if err != nil {
		return nil, err
	}
	return next, throttle(read)
}

// stageMigrated adds an item's entry to the queue.
func (p *Purger) stageMigrated(b *batch, e purgeEntry, it *itemUpdate) error {
	b.moveQueueEntries(e.itemKey, queueTimes{}, it.old.queueTimes(), &p.engine.purgeQueue)
	return p.engine.space.admit(ClassDeferrable, purgeKeyPrefixSize+len(e.itemKey), 0)
}
