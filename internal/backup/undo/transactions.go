package undo

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// A transaction takes effect at its commit, but each of its writes is dated when the item is
// unlocked. An undo therefore resolves the locks at both ends of its window, as a restore does. It
// still reverts items one by one, so it reports the items that transactions wrote.

// readCommits fills c.commits, if the bucket can take part in transactions. It adds the items of
// the commits to c.filter, because the window's log lacks an item that stays locked throughout.
func (c *collector) readCommits(ctx context.Context) error {
	if c.Window.Records == nil {
		return nil
	}
	c.commits = newKeyFilter()
	_, err := c.Window.Records.ReadWithFallback(ctx, func(cut *history.Cut) error {
		return cut.ForEachItem(ctx, func(_ []byte, s causal.State) error {
			attempt, items, err := backup.CommittedAttempt(s)
			if !attempt.IsZero() {
				c.commits.add(attempt[:])
			}
			for _, item := range items {
				if a := item.GetAddress(); a.GetBucketId() == c.Bucket.ID {
					c.addCandidate(a.GetPartitionKey(), a.GetSortKey())
				}
			}
			return err
		})
	})
	return err
}

// addCandidate adds an item to c.filter if it matches the request's prefix.
func (c *collector) addCandidate(partition, sort []byte) {
	if bytes.HasPrefix(partition, c.Prefix) {
		token := uint64(ring.TokenOf(c.Bucket.ID, partition))
		c.filter.add(storage.AppendRangeKey(nil, storage.Key{Token: token, Partition: partition, Sort: sort}))
	}
}

// checkWholeTransactions returns an error if a cut that has been read may include a part of a later
// transaction.
func (c *collector) checkWholeTransactions(cut *history.Cut) error {
	if c.Window.Records == nil || !cut.MayHaveLaterTransaction() {
		return nil
	}
	return fmt.Errorf("a transaction could be reverted in part, because for %s the archive has only "+
		"a later state of an item; choose another second", archive.FormatBoundary(cut.At()))
}

// mayIncludeTransaction reports whether a transaction wrote s or, in the window, a version that s
// replaced. The log omits a version that was replaced within the same second.
func (c *collector) mayIncludeTransaction(s causal.State) bool {
	return s.Transaction().Written || c.commits != nil && slices.ContainsFunc(s.Versions[0].Past.Replaced(),
		func(id causal.RequestID) bool { return c.commits.mayContain(id[:]) })
}

// applyCommittedLocks adds the pending writes that have committed at either end of the window to
// c.sorter. It keeps its temporary files in dir.
func (c *collector) applyCommittedLocks(ctx context.Context, dir string) (err error) {
	start := backup.NewLockResolver(c.FS, c.FS.PathJoin(dir, "start"))
	end := backup.NewLockResolver(c.FS, c.FS.PathJoin(dir, "end"))
	defer func() { err = errors.Join(err, start.Close(), end.Close()) }()
	err = c.forEachHistory(ctx, func(key []byte, it *itemHistory) error {
		return errors.Join(start.Add(key, it.before), end.Add(key, it.after))
	})
	if err != nil {
		return err
	}
	_, err = start.Resolve(ctx, c.Window.Start, func(key []byte, s causal.State) error {
		return c.addState(sourceAtStart, key, s)
	})
	if err != nil {
		return err
	}
	_, err = end.Resolve(ctx, c.Window.End, func(key []byte, s causal.State) error {
		if err := c.addState(sourceAtEnd, key, s); err != nil || s.Transaction().Changed > c.rules.to {
			return err
		}
		// The lock may be older than the window. If its commit is too, both ends have the same state,
		// so the undo ignores the item.
		return c.sorter.Add(key, c.header(sourceTransaction))
	})
	return err
}

// writingAttempt returns the attempt of the transaction that wrote s, or the zero ID.
func writingAttempt(s causal.State) causal.RequestID {
	if !s.Transaction().Written {
		return causal.RequestID{}
	}
	return s.Versions[0].RequestID
}

// committedInWindow reports whether an attempt wrote the item's state at the end of the window. Its
// unlock is then not a later write. The archive shows that only if the window ends at a whole second.
func (r rules) committedInWindow(it *itemHistory, attempt causal.RequestID) bool {
	return !attempt.IsZero() && attempt == writingAttempt(it.after) && r.to == r.to.Next().Boundary()
}
