package restore

import (
	"context"
	"errors"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
)

// transactionRecordBucket returns the bucket of transaction records, if the metadata lists it.
//
// The result deliberately leaves Linearizable unset. With that flag, a reader searches the log
// after the restore time for rejected Paxos proposals. A transaction's outcome would then depend on
// how much of that log exists, so two restores could disagree.
//
// A commit that was proposed but not yet decided therefore counts as committed. The transaction is
// still restored atomically: a commit is proposed only when all locks are held, and no lock is
// released before a state with a higher ballot aborts the attempt.
func transactionRecordBucket(t *metadata.ArchivedDocument) (history.Bucket, bool) {
	b := t.BucketsAt(causal.MaxHLC)[metadata.TransactionBucket]
	return history.Bucket{ID: b.GetId(), Created: causal.HLC(b.GetCreatedHlc())}, b.GetInternal()
}

// findTxnRecordBucket looks up the bucket of transaction records in the source cluster's archived
// metadata, which it reads through cut.History(). The bucket is never dropped, so the newest
// readable metadata normally lists it.
func findTxnRecordBucket(ctx context.Context, cut *history.ConsistentCut) (b history.Bucket, found bool, err error) {
	names, err := cut.History().MetadataNames(ctx, causal.MaxHLC)
	if err != nil && !errors.Is(err, store.ErrNotFound) {
		return b, false, err
	}
	for _, n := range names {
		document, err := cut.History().ReadMetadata(ctx, n)
		if errors.Is(err, store.ErrNotFound) || errors.As(err, new(*archive.DamagedError)) {
			continue
		} else if err != nil {
			return b, false, err
		}
		t, err := metadata.DecodeArchivedDocument(document)
		if err != nil {
			return b, false, err
		}
		// A node behind a network partition may have archived outdated metadata that lacks the
		// bucket. Keep trying older metadata objects, back to the restore time.
		if b, found = transactionRecordBucket(t); found || n.At < cut.At() {
			break
		}
	}
	return b, found, nil
}

// CommittedAttempt decodes s as a transaction record. If the transaction has committed, it returns
// the ID of the attempt that committed, and the items that may still be locked. Otherwise it
// returns the zero ID.
func CommittedAttempt(s causal.State) (id causal.RequestID, items []*peerpb.TransactionRecord_Item, err error) {
	if !s.Live() {
		return id, nil, nil
	}
	var r peerpb.TransactionRecord
	if proto.Unmarshal(s.Versions[0].Value, &r) != nil || len(r.GetAttempt()) != len(id) ||
		r.GetPhase() > peerpb.TransactionRecord_PHASE_DONE {
		return id, nil, errors.New("an archived transaction record is malformed")
	}
	if r.GetPhase() == peerpb.TransactionRecord_PHASE_COMMITTED || r.GetPhase() == peerpb.TransactionRecord_PHASE_DONE {
		id, items = causal.RequestID(r.GetAttempt()), r.GetItems()
	}
	return id, items, nil
}
