package metadata

import (
	"context"
	"errors"

	"github.com/starling-db/starling/causal"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// TransactionBucket is the name of the internal bucket that holds transaction records. Older
// releases let users create a bucket with this name, so check Bucket.Internal rather than the name.
const TransactionBucket = "_transactions"

// TxnRecordBucket returns the bucket of transaction records. ok is false until the cluster's
// first transaction.
func (s *Snapshot) TxnRecordBucket() (b *Bucket, ok bool) {
	b, ok = s.Bucket(TransactionBucket)
	return b, ok && b.Internal
}

// EnableTransactions creates the bucket of transaction records if it does not exist. The new bucket
// gets at least as many replicas as any linearizable bucket. The call returns an
// *UnsupportedFeatureError unless all nodes support transactions.
func (c *Catalog) EnableTransactions(ctx context.Context) error {
	snap := c.meta.Snapshot()
	switch b, ok := snap.TxnRecordBucket(); {
	case ok:
		return nil
	case b != nil:
		return &InvalidSettingError{TransactionBucket, "name",
			"is needed for transaction records; move this bucket's data to another bucket and drop it"}
	}
	if err := c.meta.enableFeature(ctx, FeatureTransactions); err != nil {
		return err
	}
	n := defaultReplicas
	for _, b := range snap.Buckets() {
		if b.Policy == causal.Linear {
			n = max(n, b.N)
		}
	}
	_, _, err := c.createBucket(ctx, &pb.Bucket{
		Name: TransactionBucket, N: uint32(min(n, len(snap.Epoch.Base.Members()))),
		Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LINEAR, Internal: true,
	}, nil)
	if _, ok := c.meta.Snapshot().TxnRecordBucket(); ok && errors.Is(err, ErrBucketExists) {
		return nil // another node may have created the bucket with other settings
	}
	return err
}

// IsBucketGone reports whether the bucket with the given ID and creation time was dropped, even if
// its entry has since been purged.
func (m *Manager) IsBucketGone(id uint64, created causal.HLC) bool {
	state := m.current.Load()
	_, known := state.snap.BucketByID(id)
	return state.snap.IsBucketDropped(id) || !known && uint64(created) <= state.doc.wire.GetForgottenHlc()
}

// checkNotInternal rejects a client's attempt to create or change an internal bucket.
func checkNotInternal(b *pb.Bucket) error {
	if b.GetInternal() {
		return &InvalidSettingError{b.GetName(), "name", "refers to an internal bucket, which only the cluster can change"}
	}
	return nil
}
