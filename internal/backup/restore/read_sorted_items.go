package restore

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/storage/extsort"
)

// SortOptions configures Snapshot.SortItems.
type SortOptions struct {
	// Dir is a directory in FS for temporary files. It is deleted with all its contents.
	FS  vfs.FS
	Dir string
	// BufferBytes is the size of the sort buffer, or 0 for the default.
	BufferBytes int
	// Leaves selects the leaves to read (see archive.NumLeaves). If it is nil, all are read.
	Leaves func(leaf int) bool
	// Select, if set, decides whether to keep an item. It may change the key's token, by which items
	// are sorted. It is called concurrently, once for each archived state of the item.
	Select func(k *storage.Key) (keep bool, err error)
}

// LaterStateNotice warns that a restore may include a write from after its time. It is listed with the restore's
// missing archive parts, although the archive is not damaged. The nodes and the CLI, also those of 0.8, recognize it by
// its text, which must therefore not change.
const LaterStateNotice = "a transaction may be restored in part, because the archive has only a later state " +
	"of an item; restore to another second"

// SortedItems holds the items of a Snapshot in temporary files.
type SortedItems struct {
	// Snapshot has the cut that was read. It differs from the planned one if objects were damaged.
	Snapshot
	// MissingParts describes what the archive lacks. It is empty unless the cut tolerates gaps.
	MissingParts []string
	// Notices holds LaterStateNotice if it applies.
	Notices []string

	sorter *extsort.Sorter
}

// SortItems reads the selected items from the archive, and completes the transactions that had committed
// by the snapshot's time. It avoids damaged objects where it can. The caller must close the result.
func (s Snapshot) SortItems(ctx context.Context, opts SortOptions) (*SortedItems, error) {
	if opts.Leaves == nil {
		opts.Leaves = func(int) bool { return true }
	}
	items := &SortedItems{Snapshot: s}
	_, err := s.Cut.ReadWithFallback(ctx, func(cut *history.ConsistentCut) error {
		if err := items.Close(); err != nil { // discards the items of a failed read
			return err
		}
		items.Cut = cut
		return items.read(ctx, opts)
	})
	if err != nil {
		return nil, errors.Join(err, items.Close())
	}
	if items.Cut.MayHaveLaterState() {
		items.Notices = []string{LaterStateNotice}
	}
	return items, nil
}

// read fills a new sorter from it.Cut.
func (it *SortedItems) read(ctx context.Context, opts SortOptions) (err error) {
	if it.sorter, err = extsort.NewSorterSize(opts.FS, opts.Dir, opts.BufferBytes); err != nil {
		return err
	}
	var sawLock atomic.Bool
	err = it.Cut.ForEachItemInLeaves(ctx, opts.Leaves, func(key []byte, s causal.State) error {
		k, err := storage.DecodeRangeKey(it.Cut.Bucket().ID, key)
		if err != nil {
			return err
		}
		if opts.Select != nil {
			if keep, err := opts.Select(&k); err != nil || !keep {
				return err
			}
		}
		if !bytes.HasPrefix(k.Partition, it.Prefix) {
			return nil
		}
		if HasPendingWrite(s) {
			sawLock.Store(true)
		}
		return history.SortVersions(it.sorter, storage.AppendRangeKey(nil, k), nil, s)
	})
	var missingRecords []string
	if err == nil && sawLock.Load() {
		missingRecords, err = applyCommittedLocks(ctx, it.Cut, it.sorter, opts)
	}
	it.MissingParts = slices.Concat(history.DescribeGaps(it.Cut.MissingParts()), missingRecords)
	return err
}

// ForEach calls visit in key order with each item that existed at the snapshot's time. The key is
// encoded by storage.AppendRangeKey. The state has no transaction lock, no pending stream records and no
// expired values. visit may retain both.
func (it *SortedItems) ForEach(ctx context.Context, visit func(key []byte, s causal.State) error) error {
	var merger history.Merger
	merge := func(state []byte) error { return merger.AddEncoded(it.Policy, state) }
	return it.sorter.ForEachSorted(ctx, merge, func(key []byte) error {
		s := it.VisibleState(merger.Take(), it.Cut.At())
		if len(s.Versions) == 0 {
			return nil
		}
		return visit(bytes.Clone(key), s)
	})
}

// VisibleState returns what a restore to the segment boundary at keeps of an item's merged state. The
// result has no versions if the item was deleted or had expired.
func (s Snapshot) VisibleState(state causal.State, at causal.HLC) causal.State {
	state = state.WithoutLock()
	if s.IsTable {
		state = stripPendingRecords(state)
	}
	if !state.LiveAt(at.Next()) {
		return causal.State{}
	}
	if s.Policy == causal.Counter { // its ExpiresAt is not a TTL
		return state.WithoutEarlierCounters() // the restored counter would keep their canceled totals for good
	}
	expired := func(v causal.Version) bool { return v.Expired(at.Next()) }
	if slices.ContainsFunc(state.Versions, expired) {
		state.Versions = slices.DeleteFunc(slices.Clone(state.Versions), expired)
	}
	return state
}

// Close deletes the temporary files.
func (it *SortedItems) Close() error {
	if it.sorter == nil {
		return nil
	}
	return it.sorter.Close()
}
