package replica

import (
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// checkCoverage decides how far a read may trust the local replica of a bucket's partition, whose
// watermarks are w. An incomplete replica may lack any item, so it cannot confirm absence alone. An error
// excludes the replica from the quorum. Call checkCoverage before reading the data, because the replica
// could catch up between the read and a later call.
func (r *replica) checkCoverage(
	epoch *ring.Epoch, bucket uint64, partition, group int, w storage.Watermarks,
) (incomplete bool, err error) {
	if w.Rebuilding {
		return true, rpcerr.NotReady("this node is rebuilding its replica of the partition")
	}
	b, known := r.cluster.Snapshot().BucketByID(bucket)
	switch {
	case !known: // a restore may have created the bucket while this node was down
		return true, nil
	case !r.restores.MayLackItems(b, w.LowWatermark):
		return r.streamingTracker.MayBeIncomplete(epoch, partition, group), nil
	case needsMoreThanMajority(b):
		return true, rpcerr.NotReady("this node missed the restore of bucket %s and is still fetching its items",
			rpcerr.QuoteTruncated(b.Name))
	}
	return true, nil
}

// needsMoreThanMajority reports whether b's consistency levels let a read rely on owners outside the
// majority that a restore waits for. Marking such an owner as incomplete is not enough, because a
// coordinator trusts incomplete owners if they are a majority, also within one datacenter.
func needsMoreThanMajority(b *metadata.Bucket) bool {
	if ring.IsLocal(b.R) {
		return true
	}
	if b.R == ring.EachQuorum || ring.RequiredResponses(b.R, b.N) == b.N {
		return false // the default read needs this owner, and reaches one that has the items
	}
	return b.WritesBeyondMajority()
}

// HasCompleteData reports whether the local replica of a bucket at a ring token counts toward read
// quorums and is not missing items. Call it before reading the data.
func (r *replica) HasCompleteData(epoch *ring.Epoch, bucket uint64, group int, token ring.Token) bool {
	watermarks := r.store.WatermarksFor(group, uint64(token))
	incomplete, err := r.checkCoverage(epoch, bucket, epoch.PartitionOf(token), group, watermarks)
	return err == nil && !incomplete
}

// mayConfirm reports whether this node owns an item and knows of no data that it lacks, so that it may confirm an optimistic
// set. Call it before the write.
func (r *replica) mayConfirm(epoch *ring.Epoch, bucket uint64, group int, token uint64) bool {
	return !r.awaitsHints() && epoch.IsOwner(epoch.PartitionOf(ring.Token(token)), group, r.self) &&
		r.HasCompleteData(epoch, bucket, group, ring.Token(token))
}
