package undo

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/maphash"
	"slices"
	"sync/atomic"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/restore"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/storage/extsort"
)

// recordHeaderBytes is the size of the header of each value in historyCollector.sorter: 1 byte for
// the recordSource, and 4 for the number of the read attempt (see readAttempts).
const recordHeaderBytes = 1 + 4

// recordSource identifies the archived view (a field of restore.UndoWindow) from which a value in
// collector.sorter was read.
type recordSource byte

const (
	// sourceInWindow marks an item that was written in the undo's time window. It has no payload.
	sourceInWindow recordSource = iota
	// sourceAtStart marks a state of the item from the snapshot at the start of the window. The
	// payload is the encoded state. An item can have several, which history.Merger combines.
	sourceAtStart
	// sourceAtEnd is like sourceAtStart, for the snapshot at the end of the window.
	sourceAtEnd
	// sourceAfterWindow marks an item that was written after the window. The payload is the ID of
	// the transaction attempt that wrote it, or the zero ID.
	sourceAfterWindow
	// sourceTransaction is like sourceInWindow, for a write that a transaction may have made.
	sourceTransaction
	// sourceReverted marks a linearizable item that an undo wrote after the window. The payload is the
	// valueDigest of that write.
	sourceReverted
	// sourceLocked marks an item that a transaction locked for a write, and committed in the window. A hot item may
	// show that transaction's ID nowhere else. It has no payload.
	sourceLocked
	numSources
)

// keyFilter is a Bloom filter with one hash function and a fixed size of 8 MiB. It keeps most
// unchanged items out of the sorter, so that the temporary files grow with the number of changed
// items and not with the bucket. It is safe for concurrent use.
type keyFilter struct {
	seed     maphash.Seed
	words    []atomic.Uint64 // the filter's bit array
	nonEmpty atomic.Bool     // set once any key has been added
}

func newKeyFilter() *keyFilter {
	return &keyFilter{seed: maphash.MakeSeed(), words: make([]atomic.Uint64, 1<<20)}
}

// bit locates the filter bit to which key hashes.
func (f *keyFilter) bit(key []byte) (word *atomic.Uint64, mask uint64) {
	h := maphash.Bytes(f.seed, key)
	return &f.words[h/64%uint64(len(f.words))], 1 << (h % 64)
}

func (f *keyFilter) add(key []byte) {
	word, mask := f.bit(key)
	word.Or(mask)
	f.nonEmpty.Store(true)
}

func (f *keyFilter) mayContain(key []byte) bool {
	word, mask := f.bit(key)
	return word.Load()&mask != 0
}

// historyCollector gathers the archived records of the items that were written in the undo's time
// window.
type historyCollector struct {
	*job
	sorter      *extsort.Sorter // external sort that groups the records by item key
	writtenKeys *keyFilter      // keys of the items that may have been written in the window
	// readAttempts counts the attempts to read each archived view of the bucket. A read starts over
	// when it finds a damaged object, and only the item states from the last attempt are valid.
	readAttempts [numSources]uint32
	// committedAttempts holds the attempt IDs of the transactions that committed in the undo's time
	// window. It is nil if the bucket cannot contain transactional writes.
	committedAttempts *keyFilter
	// attempts collects the writes of those transactions. It is also nil if the undo may revert a part of one.
	attempts *attemptJoin
	// sawWriteLock is set if, at the start or end of the window, any item was locked by a
	// transaction that intended to write it.
	sawWriteLock atomic.Bool
}

// collect reads the archived states from before, during and after the window into external sorts
// under dir. The caller must call close, even after an error.
func (c *historyCollector) collect(ctx context.Context, dir string) (err error) {
	sortDir := c.FS.PathJoin(dir, "sort")
	if c.sorter, err = extsort.NewSorter(c.FS, sortDir); err != nil {
		return err
	}
	if c.Window.TxnRecords != nil && !c.AllowPartial {
		if c.attempts, err = c.newAttemptJoin(c.FS.PathJoin(dir, "attempts")); err != nil {
			return err
		}
	}
	if err := c.readCommittedTxns(ctx); err != nil {
		return err
	}
	if err := c.readArchive(ctx); err != nil || !c.sawWriteLock.Load() {
		return err
	}
	return c.applyCommittedLocks(ctx, sortDir)
}

// close deletes the temporary files.
func (c *historyCollector) close() (err error) {
	if c.sorter != nil {
		err = c.sorter.Close()
	}
	if c.attempts != nil {
		err = errors.Join(err, c.attempts.sorter.Close())
	}
	return err
}

// forEachWrittenItem calls visit for each item that was written in the window. It may be called several
// times after collect.
func (c *historyCollector) forEachWrittenItem(ctx context.Context, visit func(*itemHistory) error) error {
	return c.forEachHistory(ctx, func(key []byte, it *itemHistory) (err error) {
		if !it.writtenInWindow {
			// The item is a false positive of the Bloom filter c.writtenKeys, was locked but not
			// written, or was written only after the undo's time window.
			return nil
		}
		if it.key, err = storage.ParseItemKey(c.Bucket.ID, bytes.Clone(key)); err != nil {
			return err
		}
		it.stateAtStart = restore.WithoutPendingRecords(c.Bucket, it.stateAtStart.WithoutLock())
		it.stateAtEnd = restore.WithoutPendingRecords(c.Bucket, it.stateAtEnd.WithoutLock())
		return visit(it)
	})
}

// forEachHistory combines each item's entries in c.sorter into an itemHistory, and passes it to
// visit. It does not set itemHistory.key.
func (c *historyCollector) forEachHistory(ctx context.Context, visit func(key []byte, it *itemHistory) error) error {
	var parts [numSources]history.Merger
	var found [numSources]bool
	// later is the ID of the transaction attempt that wrote the current item after the undo's time
	// window. It is zero if any write after the window came from another source.
	var later causal.RequestID
	var reverts []valueDigest
	add := func(record []byte) (err error) {
		from, payload := recordSource(record[0]), record[recordHeaderBytes:]
		switch {
		case from == sourceReverted:
			if !slices.Contains(reverts, valueDigest(payload)) {
				reverts = append(reverts, valueDigest(payload))
			}
		case from != sourceAfterWindow:
			if len(payload) > 0 && binary.BigEndian.Uint32(record[1:]) == c.readAttempts[from] {
				err = parts[from].AddEncoded(c.Bucket.Policy, payload)
			}
		case !found[from]:
			later = causal.RequestID(payload)
		case later != causal.RequestID(payload):
			later = causal.RequestID{}
		}
		found[from] = true
		return err
	}
	return c.sorter.ForEachSorted(ctx, add, func(key []byte) error {
		it := &itemHistory{
			stateAtStart: parts[sourceAtStart].Take(), stateAtEnd: parts[sourceAtEnd].Take(),
			writtenInWindow: found[sourceInWindow] || found[sourceTransaction],
			transactional:   found[sourceTransaction] || found[sourceLocked],
		}
		it.writtenAfterWindow = found[sourceAfterWindow] && !c.rules.committedInWindow(it, later)
		it.revertedTo, reverts = reverts, nil
		clear(found[:])
		return visit(key, it)
	})
}

// recordHeader returns the prefix for a value in c.sorter. The prefix records which archived view
// the value came from, and which attempt to read that view produced it (see
// historyCollector.readAttempts).
func (c *historyCollector) recordHeader(from recordSource) []byte {
	return binary.BigEndian.AppendUint32([]byte{byte(from)}, c.readAttempts[from])
}

// readCut calls visit concurrently for the items of a cut (an archived view of the bucket) that
// match the request's prefix.
func (c *historyCollector) readCut(
	ctx context.Context, from recordSource, cut *history.ConsistentCut,
	visit func(key []byte, item causal.ItemKey, s causal.State) error,
) error {
	cut, err := cut.ReadWithFallback(ctx, func(cut *history.ConsistentCut) error {
		c.readAttempts[from]++
		return cut.ForEachItem(ctx, func(key []byte, s causal.State) error {
			if from != sourceInWindow && !c.writtenKeys.mayContain(key) {
				return nil
			}
			item, err := storage.ParseItemKey(c.Bucket.ID, key)
			if err != nil || !bytes.HasPrefix(item.Partition, c.Prefix) {
				return err
			}
			return visit(key, item, s)
		})
	})
	if err == nil && (from == sourceAtStart || from == sourceAtEnd) && cut.MayHaveLaterState() {
		return fmt.Errorf("the archive has no exact state for %s, only a later state of an item; choose another second",
			archive.FormatBoundary(cut.At()))
	}
	return err
}

// readArchive adds the archived records of all items that were written in the undo's time window to
// c.sorter.
func (c *historyCollector) readArchive(ctx context.Context) error {
	err := c.readCut(ctx, sourceInWindow, c.Window.WritesDuring,
		func(key []byte, item causal.ItemKey, s causal.State) error {
			// The window can end in the middle of a log segment, so Window.WritesDuring can also
			// hold writes from after the window.
			if err := c.markIfWrittenAfterUndoRange(key, item, s); err != nil {
				return err
			}
			if err := c.addSelectedWrites(sourceInWindow, s); err != nil {
				return err
			}
			if !c.rules.hasWriteInWindow(s) && !restore.HasPendingWrite(s) {
				return nil
			}
			c.writtenKeys.add(key)
			if restore.HasPendingWrite(s) && c.committedAttempts != nil && c.committedAttempts.mayContain(s.Lock().Attempt[:]) {
				if err := c.sorter.Add(key, c.recordHeader(sourceLocked)); err != nil {
					return err
				}
			}
			return c.addIfWrittenInWindow(key, s)
		})
	if err != nil || !c.writtenKeys.nonEmpty.Load() {
		return err
	}
	for from, cut := range map[recordSource]*history.ConsistentCut{
		sourceAtStart: c.Window.StateAtStart, sourceAtEnd: c.Window.StateAtEnd,
	} {
		err := c.readCut(ctx, from, cut, func(key []byte, _ causal.ItemKey, s causal.State) error {
			return c.addState(from, key, s)
		})
		if err != nil {
			return err
		}
	}
	// Also read the log after the window. A later write may since have been deleted or expired, and
	// then purged, so that the live item shows no trace of it.
	return c.readCut(ctx, sourceAfterWindow, c.Window.WritesAfter, c.markIfWrittenAfterUndoRange)
}

// addState adds an archived state of an item to c.sorter. The source must be sourceAtStart or
// sourceAtEnd, for the start or end of the undo's time window.
func (c *historyCollector) addState(from recordSource, key []byte, s causal.State) error {
	if restore.HasPendingWrite(s) {
		c.sawWriteLock.Store(true)
	}
	if from == sourceAtStart {
		if err := c.addSelectedWrites(from, s); err != nil {
			return err
		}
	}
	return history.SortVersions(c.sorter, key, c.recordHeader(from), s)
}

// addIfWrittenInWindow adds a marker for the item to the sorter if s contains a write from within
// the undo's time window.
func (c *historyCollector) addIfWrittenInWindow(key []byte, s causal.State) error {
	switch {
	case !c.rules.hasWriteInWindow(s):
		return nil
	case c.mayIncludeTransaction(s):
		return c.sorter.Add(key, c.recordHeader(sourceTransaction))
	}
	return c.sorter.Add(key, c.recordHeader(sourceInWindow))
}

// markIfWrittenAfterUndoRange adds a marker for the item to the sorter if s contains a client's write
// from after the undo's time window, or another marker if an undo wrote s.
func (c *historyCollector) markIfWrittenAfterUndoRange(key []byte, item causal.ItemKey, s causal.State) error {
	if c.Bucket.Policy == causal.Linear && c.rules.isLaterRevert(item, s) {
		digest := digestOf(s)
		return c.sorter.Add(key, append(c.recordHeader(sourceReverted), digest[:]...))
	}
	if !c.rules.hasLaterWrite(item, s) {
		return nil
	}
	attempt := writerTxnAttemptID(s)
	return c.sorter.Add(key, append(c.recordHeader(sourceAfterWindow), attempt[:]...))
}
