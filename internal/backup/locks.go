package backup

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/storage"
)

// A key in a LockResolver's sorter is a record key and one of these tags, so that the states of a
// record precede its locks.
const (
	tagRecord = iota
	tagLock   // followed by the item's key

	recordKeyBytes = len(causal.Lock{}.Record)
)

// LockResolver decides the locks in a cut. A cut respects causality: if it has a transaction's
// commit it has every lock, and if it has an applied lock it has the commit. Applying exactly the
// locks whose attempts have committed in the same cut therefore yields whole transactions.
//
// Locks are joined with their records by an external sort. Without locks, a LockResolver does no
// I/O. It is not safe for concurrent use.
type LockResolver struct {
	fs     vfs.FS
	dir    string
	sorter *storage.Sorter // nil until the first lock
	// oldest is a boundary before the start of all attempts that hold the locks.
	oldest causal.HLC
	// numReads counts the reads of the records. Damage restarts a read, and only the last is valid.
	numReads uint32
}

// NewLockResolver returns a LockResolver that spills to dir. The caller must close it.
func NewLockResolver(fs vfs.FS, dir string) *LockResolver {
	return &LockResolver{fs: fs, dir: dir, oldest: causal.MaxHLC}
}

// Close deletes the temporary files.
func (r *LockResolver) Close() error {
	if r.sorter == nil {
		return nil
	}
	return r.sorter.Close()
}

// HasPendingWrite reports whether the value of s depends on the outcome of a transaction.
func HasPendingWrite(s causal.State) bool { return s.Lock() != nil && s.Lock().Pending != nil }

// WithoutLock drops the lock of s, if any. A locked value would not expire.
func WithoutLock(s causal.State) causal.State {
	if s.Lock() == nil {
		return s
	}
	return causal.ReleaseLock(s, s.Transaction().Changed)
}

// Add takes the merged state of an item in the cut. It ignores an item without a pending write.
func (r *LockResolver) Add(key []byte, s causal.State) (err error) {
	if !HasPendingWrite(s) {
		return nil
	}
	if r.sorter == nil {
		if r.sorter, err = storage.NewSorter(r.fs, r.dir); err != nil {
			return err
		}
	}
	l := s.Lock()
	r.oldest = min(r.oldest, archive.BoundaryBefore(time.UnixMilli(l.Attempt.Millis())))
	return r.sorter.Add(slices.Concat(l.Record[:], []byte{tagLock}, key), sorterValue(0, s))
}

// Resolve calls apply for each added item whose transaction has committed in cut. The state holds
// the transaction's write, dated when the lock was taken, and supersedes the locked state in a
// history.Merger. Missing records are a *history.IncompleteError, unless the cut is partial; Resolve
// then returns the gaps.
func (r *LockResolver) Resolve(
	ctx context.Context, cut *history.Cut, apply func(key []byte, s causal.State) error,
) ([]history.Gap, error) {
	if r.sorter == nil {
		return nil, nil
	}
	gaps, err := r.readRecords(ctx, cut)
	if err != nil {
		return nil, fmt.Errorf("failed to read the transaction records: %w", err)
	}
	return gaps, r.join(ctx, apply)
}

// readRecords adds the records that may decide the locks to the sorter.
func (r *LockResolver) readRecords(ctx context.Context, cut *history.Cut) ([]history.Gap, error) {
	b, found, err := findRecordBucket(ctx, cut)
	if err != nil {
		return nil, err
	}
	if !found {
		return cut.ReportGap("the cluster metadata that identifies the transaction records is missing or damaged")
	}
	// Older records are irrelevant, so a few seconds of the log usually suffice.
	if b.Created = max(b.Created, r.oldest.Next()); b.Created > cut.At() {
		return nil, nil
	}
	records, err := cut.ForBucket(ctx, b)
	if err != nil {
		return nil, err
	}
	records, err = records.ReadWithFallback(ctx, func(c *history.Cut) error {
		r.numReads++
		return c.ForEachItem(ctx, func(key []byte, s causal.State) error {
			k, err := storage.DecodeRangeKey(b.ID, key)
			if err != nil || len(k.Partition) != recordKeyBytes {
				return err
			}
			return r.sorter.Add(slices.Concat(k.Partition, []byte{tagRecord}), sorterValue(r.numReads, s))
		})
	})
	return records.MissingParts(), err
}

func (r *LockResolver) join(ctx context.Context, apply func(key []byte, s causal.State) error) error {
	var merger history.Merger
	var committed causal.RequestID // of the preceding record; attempt IDs are unique across records
	merge := func(value []byte) error {
		if read := binary.BigEndian.Uint32(value); read != 0 && read != r.numReads {
			return nil
		}
		return merger.AddEncoded(causal.Linear, value[4:])
	}
	return r.sorter.Each(ctx, merge, func(key []byte) (err error) {
		switch s := merger.Take(); {
		case key[recordKeyBytes] == tagRecord:
			committed, _, err = CommittedAttempt(s)
		case s.Lock().Attempt == committed:
			err = apply(key[recordKeyBytes+1:], applyArchivedLock(s))
		}
		return err
	})
}

// applyArchivedLock applies the lock of s. The result depends only on s.
func applyArchivedLock(s causal.State) causal.State {
	ballot := s.Ballot()
	ballot.Number++
	dot := causal.Dot{Actor: s.Versions[0].Dot.Actor, HLC: s.Transaction().Changed}
	return causal.ApplyLock(s, dot).WithBallot(ballot)
}

// sorterValue encodes a state from the given read of the records, which is 0 for a locked item.
func sorterValue(read uint32, s causal.State) []byte {
	return causal.AppendState(binary.BigEndian.AppendUint32(nil, read), s)
}
