package restore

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
	"github.com/starling-db/starling/storage/extsort"
)

// Each key in LockResolver.sorter starts with the key of a transaction record, followed by one of
// these tags. The states of a record therefore sort directly before the item locks that refer to
// that record.
const (
	sortTagTxnRecord = iota // a state of the transaction record
	sortTagLock             // a locked item; the item's key follows the tag

	// txnRecordKeySize is the length of a transaction record's key, and thus the offset of the tag.
	txnRecordKeySize = len(causal.Lock{}.Record)
)

// LockResolver decides the outcome of the transaction locks in an archived snapshot of a bucket (a
// history.ConsistentCut). It applies a lock's pending write only if the transaction's record shows a commit
// as of the snapshot time.
//
// This yields whole transactions, because a snapshot respects causality. If the snapshot includes a
// commit, it includes all locks of that transaction. If it includes an applied write, it includes
// the commit.
//
// Locks are joined with their records by an external sort. Without locks, a LockResolver does no
// I/O. It is not safe for concurrent use.
type LockResolver struct {
	fs     vfs.FS
	dir    string          // directory for the sorter's temporary files
	sorter *extsort.Sorter // nil until the first lock
	// oldestAttemptStart is a lower bound on the start times of the transaction attempts whose
	// locks were passed to Add.
	oldestAttemptStart causal.HLC
	// numReadAttempts counts the attempts to read the transaction records from the archive. The
	// read starts over when it finds a damaged object. Each record in the sorter carries the number
	// of its read attempt, so that join can ignore the records from failed reads.
	numReadAttempts uint32
}

// NewLockResolver returns a LockResolver that spills to dir. The caller must close it.
func NewLockResolver(fs vfs.FS, dir string) *LockResolver {
	return &LockResolver{fs: fs, dir: dir, oldestAttemptStart: causal.MaxHLC}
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

// Add registers an item for Resolve. s is the item's fully merged state in the snapshot. Add
// ignores an item without a pending transactional write.
func (r *LockResolver) Add(key []byte, s causal.State) (err error) {
	if !HasPendingWrite(s) {
		return nil
	}
	if r.sorter == nil {
		if r.sorter, err = extsort.NewSorter(r.fs, r.dir); err != nil {
			return err
		}
	}
	l := s.Lock()
	r.oldestAttemptStart = min(r.oldestAttemptStart, archive.BoundaryBefore(time.UnixMilli(l.Attempt.Millis())))
	return r.sorter.Add(slices.Concat(l.Record[:], []byte{sortTagLock}, key), sorterValue(0, s))
}

// Resolve calls apply for each added item whose transaction had committed as of cut.At(), the
// snapshot time. The state passed to apply holds the transaction's write, with the lock's
// timestamp. If a history.Merger receives both this state and the item's locked state, this state
// wins.
//
// If transaction records are missing from the archive, Resolve fails with a
// *history.IncompleteError. If cut came from PlanPartialCut, Resolve returns the gaps instead.
func (r *LockResolver) Resolve(
	ctx context.Context, cut *history.ConsistentCut, apply func(key []byte, s causal.State) error,
) ([]history.Gap, error) {
	if r.sorter == nil {
		return nil, nil
	}
	gaps, err := r.readTxnRecords(ctx, cut)
	if err != nil {
		return nil, fmt.Errorf("failed to read the transaction records: %w", err)
	}
	return gaps, r.applyCommitted(ctx, apply)
}

// readTxnRecords reads the archived transaction records that the added locks may refer to, and adds
// them to the sorter.
func (r *LockResolver) readTxnRecords(ctx context.Context, cut *history.ConsistentCut) ([]history.Gap, error) {
	b, found, err := findTxnRecordBucket(ctx, cut)
	if err != nil {
		return nil, err
	}
	if !found {
		return cut.ReportGap("the cluster metadata that identifies the transaction records is missing or damaged")
	}
	// Records from before the oldest lock's transaction are irrelevant. Pretend that their bucket
	// was created at that time, so that usually only a few seconds of the log are read.
	if b.Created = max(b.Created, r.oldestAttemptStart.Next()); b.Created > cut.At() {
		return nil, nil
	}
	records, err := cut.ForBucket(ctx, b)
	if err != nil {
		return nil, err
	}
	records, err = records.ReadWithFallback(ctx, func(c *history.ConsistentCut) error {
		r.numReadAttempts++
		return c.ForEachItem(ctx, func(key []byte, s causal.State) error {
			k, err := storage.DecodeRangeKey(b.ID, key)
			if err != nil || len(k.Partition) != txnRecordKeySize {
				return err
			}
			return r.sorter.Add(slices.Concat(k.Partition, []byte{sortTagTxnRecord}), sorterValue(r.numReadAttempts, s))
		})
	})
	return records.MissingParts(), err
}

// applyCommitted walks the sorter, in which each transaction record precedes its locks, and calls apply for
// each lock whose transaction attempt has committed.
func (r *LockResolver) applyCommitted(ctx context.Context, apply func(key []byte, s causal.State) error) error {
	var merger history.Merger
	// committed is the attempt that committed according to the last transaction record seen, or
	// zero. Attempt IDs are globally unique, so it cannot match the lock of another transaction.
	var committed causal.RequestID
	merge := func(value []byte) error {
		if read := binary.BigEndian.Uint32(value); read != 0 && read != r.numReadAttempts {
			return nil
		}
		return merger.AddEncoded(causal.Linear, value[4:])
	}
	return r.sorter.ForEachSorted(ctx, merge, func(key []byte) (err error) {
		switch s := merger.Take(); {
		case key[txnRecordKeySize] == sortTagTxnRecord:
			committed, _, err = CommittedAttempt(s)
		case s.Lock().Attempt == committed:
			err = apply(key[txnRecordKeySize+1:], applyArchivedLock(s))
		}
		return err
	})
}

// applyArchivedLock returns s with the pending write of its transaction lock applied. The result
// depends only on s, so all nodes compute the same state.
func applyArchivedLock(s causal.State) causal.State {
	ballot := s.Ballot()
	ballot.Number++
	dot := causal.Dot{Actor: s.Versions[0].Dot.Actor, HLC: s.Transaction().Changed}
	return causal.ApplyLock(s, dot).WithBallot(ballot)
}

// sorterValue encodes s as a value for LockResolver.sorter, prefixed with the read argument. For a
// transaction record, that argument identifies the attempt to read the archive that found the
// record (see LockResolver.numReadAttempts). For a locked item, it is 0.
func sorterValue(read uint32, s causal.State) []byte {
	return causal.AppendState(binary.BigEndian.AppendUint32(nil, read), s)
}
