package undo

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/restore"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// A transaction takes effect when it commits. Each of its writes, however, stays pending in a lock
// on the item, and gets its timestamp only when the item is unlocked. An item may still be locked
// at the start or end of the undo's time window. Like a restore, the undo then applies the pending
// write if the transaction had committed by that time. The undo reverts items one by one, not
// atomically, so it first checks that it can revert all items that transactions wrote.
//
// A transaction's writes thus count from its commit. If the window ends within the second of the commit,
// they count from each item's unlock instead, because the archive has snapshots only at whole seconds.

// readCommittedTxns records in c.committedAttempts which transactions committed during the undo's
// time window. It does nothing if the bucket cannot take part in transactions. It also adds the
// transactions' items to c.writtenKeys: an item that stays locked for the whole window does not
// appear in the window's log, and would otherwise be missed.
func (c *historyCollector) readCommittedTxns(ctx context.Context) error {
	if c.Window.TxnRecords == nil {
		return nil
	}
	c.committedAttempts = newKeyFilter()
	_, err := c.Window.TxnRecords.ReadWithFallback(ctx, func(cut *history.ConsistentCut) error {
		return cut.ForEachItem(ctx, func(_ []byte, s causal.State) error {
			attempt, items, err := restore.CommittedAttempt(s)
			if err != nil || attempt.IsZero() {
				return err
			}
			c.committedAttempts.add(attempt[:])
			for _, item := range items {
				if a := item.GetAddress(); a.GetBucketId() == c.Bucket.ID {
					c.markPossiblyWritten(a.GetPartitionKey(), a.GetSortKey())
				}
			}
			return c.addRecord(attempt, items)
		})
	})
	return err
}

// markPossiblyWritten records that an item may have been written in the undo's time window, so that
// its archived states are collected. It ignores items outside the requested key prefix.
func (c *historyCollector) markPossiblyWritten(partition, sort []byte) {
	if bytes.HasPrefix(partition, c.Prefix) {
		token := uint64(ring.TokenOf(c.Bucket.ID, partition))
		c.writtenKeys.add(storage.AppendRangeKey(nil, storage.Key{Token: token, Partition: partition, Sort: sort}))
	}
}

// mayIncludeTransaction reports whether a transaction wrote s, or whether s may have replaced the
// write of a transaction in c.committedAttempts. The second check is needed because the archived
// log omits a version that was replaced within the same second.
//
// The newer version still lists the replaced write among its request IDs, of which it keeps up to 1,024.
func (c *historyCollector) mayIncludeTransaction(s causal.State) bool {
	return s.Transaction().Written || c.committedAttempts != nil && slices.ContainsFunc(s.Versions[0].Past.Replaced(),
		func(id causal.RequestID) bool { return c.committedAttempts.mayContain(id[:]) })
}

// applyCommittedLocks handles the items that were locked at the start or end of the undo's time
// window. If the locking transaction had committed by then, its pending write is added to c.sorter
// as the item's state at that time. dir is the directory for temporary files.
func (c *historyCollector) applyCommittedLocks(ctx context.Context, dir string) (err error) {
	start := restore.NewLockResolver(c.FS, c.FS.PathJoin(dir, "start"))
	end := restore.NewLockResolver(c.FS, c.FS.PathJoin(dir, "end"))
	defer func() { err = errors.Join(err, start.Close(), end.Close()) }()
	err = c.forEachHistory(ctx, func(key []byte, it *itemHistory) error {
		return errors.Join(start.Add(key, it.stateAtStart), end.Add(key, it.stateAtEnd))
	})
	if err != nil {
		return err
	}
	_, err = start.Resolve(ctx, c.Window.StateAtStart, func(key []byte, s causal.State) error {
		return c.addState(sourceAtStart, key, s)
	})
	if err != nil {
		return err
	}
	_, err = end.Resolve(ctx, c.Window.StateAtEnd, func(key []byte, s causal.State) error {
		if err := c.addSelectedWrites(sourceAtEnd, s); err != nil {
			return err
		}
		if err := c.addState(sourceAtEnd, key, s); err != nil || s.Transaction().Changed > c.rules.windowEnd {
			return err
		}
		// Mark the item as written in the window. This is harmless if the transaction committed
		// before the window: the item then has the same state at the window's start and end, so the
		// undo ignores it.
		return c.sorter.Add(key, c.recordHeader(sourceTransaction))
	})
	return err
}

// writerTxnAttemptID returns the ID of the transaction attempt that wrote s. It returns the zero ID
// if s was not written by a transaction.
func writerTxnAttemptID(s causal.State) causal.RequestID {
	if !s.Transaction().Written {
		return causal.RequestID{}
	}
	return s.Versions[0].RequestID
}

// committedInWindow reports whether the given transaction attempt wrote the state that the item had
// at the end of the undo's time window. Such a transaction may unlock the item after the window,
// which must not count as a later write. The archive has snapshots only at whole seconds, so the
// result is false unless the window ends exactly at the end of a second.
func (r revertRules) committedInWindow(it *itemHistory, attempt causal.RequestID) bool {
	return !attempt.IsZero() && attempt == writerTxnAttemptID(it.stateAtEnd) &&
		r.windowEnd == r.windowEnd.Next().Boundary()
}
