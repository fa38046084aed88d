package backup

import (
	"context"
	"errors"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/metadata"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// recordBucket returns the bucket of transaction records, if the metadata lists it.
//
// The result is deliberately not Linearizable. Looking ahead for rejected proposals would make a
// transaction's outcome depend on how much of the later log exists, so two restores could disagree.
// An undecided commit is atomic too: it is proposed only when all locks are held, and none is
// released before a state with a higher ballot aborts the attempt.
func recordBucket(t *metadata.Archived) (history.Bucket, bool) {
	b := t.BucketsAt(causal.MaxHLC)[metadata.TransactionBucket]
	return history.Bucket{ID: b.GetId(), Created: causal.HLC(b.GetCreatedHlc())}, b.GetInternal()
}

// findRecordBucket looks for the bucket of transaction records in the archive of a cut. The bucket
// is never dropped, so the newest readable metadata suffices.
func findRecordBucket(ctx context.Context, cut *history.Cut) (b history.Bucket, found bool, err error) {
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
		t, err := metadata.ReadArchived(document)
		if err != nil {
			return b, false, err
		}
		// A node that was partitioned may have archived outdated metadata, so continue to the cut.
		if b, found = recordBucket(t); found || n.At < cut.At() {
			break
		}
	}
	return b, found, nil
}

// CommittedAttempt returns the attempt that a state of a transaction record shows as committed, or
// the zero ID. It also returns the items that this attempt may not have unlocked yet.
func CommittedAttempt(s causal.State) (id causal.RequestID, items []*pb.TransactionRecord_Item, err error) {
	if !s.Live() {
		return id, nil, nil
	}
	var r pb.TransactionRecord
	if proto.Unmarshal(s.Versions[0].Value, &r) != nil || len(r.GetAttempt()) != len(id) ||
		r.GetPhase() > pb.TransactionRecord_PHASE_DONE {
		return id, nil, errors.New("an archived transaction record is malformed")
	}
	if r.GetPhase() == pb.TransactionRecord_PHASE_COMMITTED || r.GetPhase() == pb.TransactionRecord_PHASE_DONE {
		id, items = causal.RequestID(r.GetAttempt()), r.GetItems()
	}
	return id, items, nil
}
