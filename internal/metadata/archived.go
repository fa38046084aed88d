package metadata

import (
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// ArchivedDocument is a read-only view of cluster metadata that was stored in an archive.
type ArchivedDocument struct {
	Cluster   string         // the cluster name
	Archiving ArchivingState // the backup settings
	buckets   []encodedBucket
	epoch     *ring.Epoch             // the ring epoch when the metadata was archived
	wire      *peerpb.ClusterDocument // the whole metadata in protobuf form
}

// DecodeArchivedDocument decodes cluster metadata from an archive. All errors wrap ErrMalformed.
func DecodeArchivedDocument(document []byte) (*ArchivedDocument, error) {
	d, err := DecodeDocument(document)
	if err != nil {
		return nil, err
	}
	return &ArchivedDocument{
		Cluster: d.wire.GetName(), Archiving: archivingFromProto(d.wire.GetArchiving()),
		buckets: d.buckets, epoch: d.epoch, wire: d.wire,
	}, nil
}

// BucketsAt returns the buckets that existed at the given time, keyed by name.
func (a *ArchivedDocument) BucketsAt(at causal.HLC) map[string]*pb.Bucket {
	out := make(map[string]*pb.Bucket)
	for _, b := range a.buckets {
		if causal.HLC(b.entry.GetBucket().GetCreatedHlc()) <= at &&
			(!b.entry.GetDropped() || causal.HLC(b.entry.GetDroppedHlc()) > at) {
			out[b.name], _ = effectiveBucket(b.entry.GetBucket(), a.epoch)
		}
	}
	return out
}

// ArchivedBucket describes a bucket that is listed in archived cluster metadata.
type ArchivedBucket struct {
	ID   uint64
	Name string
	// CreatedAt and DroppedAt are the times at which the bucket was created and dropped. DroppedAt
	// is causal.MaxHLC if the bucket has not been dropped.
	CreatedAt, DroppedAt causal.HLC
	// RestoreStartedAt is when the last restore into the bucket started, or 0. Restoring is set
	// until that restore ends.
	RestoreStartedAt causal.HLC
	Restoring        bool
	// Internal is set for the bucket of transaction records and for stream logs.
	Internal bool
}

// Buckets returns all live buckets, and the dropped buckets whose entries have not been purged.
func (a *ArchivedDocument) Buckets() (out []ArchivedBucket) {
	for _, b := range a.buckets {
		bucket := ArchivedBucket{
			ID: b.entry.GetBucket().GetId(), CreatedAt: causal.HLC(b.entry.GetBucket().GetCreatedHlc()),
			DroppedAt: causal.MaxHLC,
			Name:      b.name, RestoreStartedAt: causal.HLC(b.entry.GetRestore().GetBegunHlc()),
			Restoring: activeRestore(b.entry) != nil,
			Internal:  b.entry.GetBucket().GetInternal() || IsStreamLogName(b.entry.GetBucket().GetName()),
		}
		if b.entry.GetDropped() {
			bucket.DroppedAt = causal.HLC(b.entry.GetDroppedHlc())
		}
		out = append(out, bucket)
	}
	return out
}

// WasDroppedAtOrBefore reports whether this archived metadata proves that bucket b was dropped at
// or before the given time. b may come from a different version of the metadata.
func (a *ArchivedDocument) WasDroppedAtOrBefore(b *pb.Bucket, at causal.HLC) bool {
	e := a.wire.GetBuckets()[b.GetName()]
	switch created := e.GetBucket().GetCreatedHlc(); {
	case e == nil: // b was dropped and its entry garbage collected, or b did not exist yet
		collected := a.wire.GetForgottenHlc()
		return b.GetCreatedHlc() <= collected && causal.HLC(collected) <= at
	case e.GetBucket().GetId() != b.GetId(): // the name was reused
		return b.GetCreatedHlc() < created && causal.HLC(created) <= at
	}
	return e.GetDropped() && causal.HLC(e.GetDroppedHlc()) <= at
}

// RestoreEnded reports whether the archived metadata shows that the latest restore into b has
// ended.
func (a *ArchivedDocument) RestoreEnded(b *Bucket) bool {
	for _, archived := range a.buckets {
		if r := archived.entry.GetRestore(); archived.entry.GetBucket().GetId() == b.ID {
			return r.GetDone() && r.GetBegunHlc() == uint64(b.RestoreStartedAt())
		}
	}
	return false
}

// RecreatedBucketID returns the ID that the given bucket would get if it were dropped and recreated
// under the same name. It returns 0 if the metadata does not list the bucket.
func (a *ArchivedDocument) RecreatedBucketID(id uint64) uint64 {
	for _, b := range a.buckets {
		if b.entry.GetBucket().GetId() == id {
			return BucketID(b.name, b.entry.GetGeneration()+1)
		}
	}
	return 0
}
