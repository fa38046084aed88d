package admin

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/internal/backup/restore"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// TableKeyChecker refuses text in place of the number keys of a DynamoDB table, which would select nothing.
type TableKeyChecker interface {
	CheckNumberKeys(ctx context.Context, b *metadata.Bucket, partitionKey, sortKey []byte) error
	CheckArchivedPrefix(ctx context.Context, b *pb.Bucket, prefix []byte) error
}

// RestoreBucket starts or previews the restore of one bucket, or cancels it.
func (s *backupHandler) RestoreBucket(
	ctx context.Context, req *pb.RestoreBucketRequest,
) (*pb.RestoreBucketResponse, error) {
	// A preview needs no majority.
	if err := s.buckets.RefreshIfUnknown(ctx, req.GetTo()); err != nil && (req.GetApply() || req.GetCancel()) {
		return nil, err
	}
	target, exists := s.metadataManager.Snapshot().Bucket(req.GetTo())
	if exists && target.Internal {
		return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
			"bucket %s is internal; restore to a different name", rpcerr.QuoteTruncated(target.Name))
	}
	if err := metadata.CheckStreamLogAccess(ctx, req.GetTo()); err != nil {
		return nil, rpcerr.FromBucketError(err)
	}
	if req.GetCancel() {
		if !exists {
			return nil, rpcerr.FromBucketError(fmt.Errorf("bucket %q: %w", req.GetTo(), metadata.ErrUnknownBucket))
		}
		switch err := s.metadataManager.Catalog().CancelRestore(ctx, target); {
		case errors.Is(err, metadata.ErrRestoreCanceling):
			return nil, archiveRPCError(err)
		case err != nil:
			return nil, rpcerr.FromBucketError(err)
		}
		return &pb.RestoreBucketResponse{}, nil
	}
	if req.GetBucket() == "" || req.GetTo() == "" {
		return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
			"both the bucket to restore and the destination bucket must be specified")
	}
	if exists && target.Restore == nil {
		if err := s.bucketHandler.checkEmpty(ctx, target); err != nil {
			return nil, bucketOccupiedRPCError(err)
		}
	}
	p, err := s.backup.Planner.Plan(ctx, req)
	if err != nil {
		return nil, archiveRPCError(err)
	}
	if err := s.tableKeys.CheckArchivedPrefix(ctx, p.Bucket, req.GetPrefix()); err != nil {
		return nil, err
	}
	out, err := s.previewRestore(ctx, p, req.GetTo(), target)
	if err == nil && exists {
		err = checkTableDestination(target, p.Bucket)
	}
	if err != nil {
		return nil, bucketOccupiedRPCError(err)
	}
	if req.GetApply() {
		if out.Bucket, err = s.startRestore(ctx, p, out.GetBucket(), target); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// previewRestore describes a planned restore into the bucket with the given name. target is that
// bucket, or nil if it does not exist. The error is a *restore.DestinationOccupiedError.
func (s *backupHandler) previewRestore(
	ctx context.Context, p *restore.Plan, name string, target *metadata.Bucket,
) (*pb.RestoreBucketResponse, error) {
	var existing *pb.Bucket
	if target != nil {
		existing = target.Proto()
	}
	snap := s.metadataManager.Snapshot()
	settings, adjustments, err := restore.AdaptSettings(
		p.Bucket, existing, len(snap.Epoch.Base.Members()), snap.CanPlace(p.Bucket))
	if err != nil {
		return nil, err
	}
	settings.Name = name
	out := &pb.RestoreBucketResponse{
		AtMs: p.At.Next().Millis(), Bucket: settings, Cluster: p.Cluster, Adjustments: adjustments, Losses: p.Losses,
	}
	out.Missing, out.Warnings, out.AllowPartial = p.MissingParts, p.Warnings, p.Restore.GetAllowPartial()
	out.NodeBytes = p.NodeBytes(snap.Epoch.Base, settings, s.largestPartitionShare(ctx, p))
	if p.NextExactTime > 0 {
		out.ExactMs = p.NextExactTime.Next().Millis()
	}
	return out, nil
}

// largestPartitionShare returns the fraction of a planned restore's data that is in one partition,
// judging by the source bucket as it is now. It returns 0 if that bucket is gone, or the plan has no size.
func (s *backupHandler) largestPartitionShare(ctx context.Context, p *restore.Plan) float64 {
	id := p.Restore.GetBucketId()
	if _, exists := s.metadataManager.Snapshot().BucketByID(id); !exists || !p.HasSize() {
		return 0
	}
	size := s.bucketHandler.bucketSizes(ctx, id)[id]
	return float64(size.largestPartitionBytes) / float64(max(size.bytes, 1))
}

// checkTableDestination returns a *restore.DestinationOccupiedError if a restore into target would bypass
// its stream, turn a table into an ordinary bucket, or remove its deletion protection.
func checkTableDestination(target *metadata.Bucket, archived *pb.Bucket) error {
	switch {
	case target.HasStream:
		return &restore.DestinationOccupiedError{Bucket: target.Name, Reason: "is a DynamoDB table with a stream"}
	case target.IsTable && !metadata.IsTableSchema(string(archived.GetSchema())):
		return &restore.DestinationOccupiedError{Bucket: target.Name, Reason: "is a DynamoDB table, unlike the archived bucket"}
	case metadata.ProtectsFromDeletion(target.Schema, target.Name) &&
		!metadata.ProtectsFromDeletion(string(archived.GetSchema()), target.Name):
		return &restore.DestinationOccupiedError{Bucket: target.Name, Reason: "has deletion protection, which the restore would remove"}
	}
	return nil
}

// startRestore marks the destination bucket as being restored and returns it. The mark blocks
// client access and makes the nodes fill the bucket from the archive. target is the existing
// destination bucket, which must be empty, or nil to create one.
//
// If a restore of the same data is already running and p allows a partial restore, startRestore
// instead lets that restore continue with an incomplete archive.
func (s *backupHandler) startRestore(
	ctx context.Context, p *restore.Plan, settings *pb.Bucket, target *metadata.Bucket,
) (*pb.Bucket, error) {
	var b *metadata.Bucket
	var err error
	switch {
	case target != nil && target.Restore != nil && p.Restore.GetAllowPartial() &&
		restore.RestoreSatisfies(target.Restore, p.Restore):
		b, err = s.metadataManager.Catalog().AllowPartialRestore(ctx, target)
	case target == nil || target.Restore != nil:
		if err := s.topologyHandler.ensureSharedGroup(ctx, settings); err != nil {
			return nil, err
		}
		b, err = s.metadataManager.Catalog().CreateForRestore(ctx, settings, p.Restore)
	default:
		// Check again, because planning may have taken minutes.
		if err := s.bucketHandler.checkEmpty(ctx, target); err != nil {
			return nil, bucketOccupiedRPCError(err)
		}
		if current, ok := s.metadataManager.Snapshot().BucketByID(target.ID); ok {
			if err := checkTableDestination(current, p.Bucket); err != nil {
				return nil, bucketOccupiedRPCError(err)
			}
		}
		b, err = s.metadataManager.Catalog().BeginRestoreInto(ctx, target, settings, p.Restore)
	}
	switch {
	case errors.Is(err, metadata.ErrOtherRestore):
		return nil, archiveRPCError(err)
	case err != nil:
		return nil, rpcerr.FromBucketError(err)
	}
	s.log.Info("bucket restore started", "bucket", b.Name, "from", p.Bucket.GetName(), "at", p.At.Next().Time())
	if len(p.Losses) > 0 {
		s.log.Warn("an accepted loss of data affects the restore", "bucket", b.Name, "warnings", p.Warnings)
	} else if len(p.Warnings) > 0 {
		s.log.Warn("the restore has warnings", "bucket", b.Name, "warnings", p.Warnings)
	}
	return b.Proto(), nil
}

// bucketOccupiedRPCError converts a *restore.DestinationOccupiedError to an RPC error.
func bucketOccupiedRPCError(err error) error {
	return errBucketExists(err.Error() + "; restore to a different name")
}

func errBucketExists(message string) error {
	return &rpcerr.Fault{Code: codes.AlreadyExists, Reason: pb.Reason_REASON_BUCKET_EXISTS, Message: message}
}
