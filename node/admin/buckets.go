package admin

import (
	"context"
	"log/slog"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/node/admission"
	"github.com/starling-db/starling/node/cluster"
	"github.com/starling-db/starling/node/peers"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// bucketHandler creates, alters, lists and drops buckets.
type bucketHandler struct {
	self            ring.NodeID
	readiness       *cluster.ServingStatus
	log             *slog.Logger
	store           *storage.Store
	metadataManager *metadata.Manager
	view            *cluster.View
	buckets         *cluster.BucketResolver
	peers           *peers.Peers
	topologyHandler *topologyHandler
	drainStream     func(ctx context.Context, bucket string) error
}

// CreateBucket creates a bucket.
func (s *bucketHandler) CreateBucket(
	ctx context.Context, req *pb.CreateBucketRequest,
) (*pb.CreateBucketResponse, error) {
	settings, err := s.metadataManager.Snapshot().WithDefaults(req.GetBucket())
	if err != nil {
		return nil, rpcerr.FromBucketError(err)
	}
	if err := s.topologyHandler.ensureSharedGroup(ctx, settings); err != nil {
		return nil, err
	}
	b, created, err := s.metadataManager.Catalog().Create(ctx, settings, req.GetStoppedNodes()...)
	if err != nil {
		return nil, rpcerr.FromBucketError(err)
	}
	if !created {
		admission.MarkUnchanged(ctx)
	}
	return &pb.CreateBucketResponse{Bucket: b.Proto(), Created: created}, nil
}

// SetBucketDefaults replaces the defaults for new buckets. It adds their placement to the ring now, so
// that creating a bucket needs no rebalance later.
func (s *bucketHandler) SetBucketDefaults(
	ctx context.Context, req *pb.SetBucketDefaultsRequest,
) (*pb.SetBucketDefaultsResponse, error) {
	if err := s.topologyHandler.addPlacement(ctx, metadata.DefaultsTemplate(req.GetDefaults())); err != nil {
		return nil, err
	}
	if err := s.metadataManager.SetBucketDefaults(ctx, req.GetDefaults()); err != nil {
		return nil, rpcerr.FromBucketError(err)
	}
	s.topologyHandler.pushMetadata(ctx)
	return &pb.SetBucketDefaultsResponse{}, nil
}

// AlterBucket updates the mutable settings of a bucket.
func (s *bucketHandler) AlterBucket(ctx context.Context, req *pb.AlterBucketRequest) (*pb.AlterBucketResponse, error) {
	if err := s.buckets.RefreshIfUnknown(ctx, req.GetName()); err != nil {
		return nil, err
	}
	b, err := s.metadataManager.Catalog().Alter(ctx, req)
	if err != nil {
		return nil, rpcerr.FromBucketError(err)
	}
	return &pb.AlterBucketResponse{Bucket: b.Proto(), MissedNodes: b.MissedNodes}, nil
}

// ListBuckets lists the named bucket, or all buckets sorted by name. It omits internal buckets.
// It lists a stream log only if the request names it. The list of all buckets is this node's own, so
// that an operator can still see it after the loss of a majority.
func (s *bucketHandler) ListBuckets(ctx context.Context, req *pb.ListBucketsRequest) (*pb.ListBucketsResponse, error) {
	if err := s.buckets.RefreshIfUnknown(ctx, req.GetName()); err != nil {
		return nil, err
	}
	snap := s.metadataManager.Snapshot()
	if !snap.Bootstrapped() {
		return nil, rpcerr.NotReady("%s", s.readiness.NotReadyReason())
	}
	var buckets []*metadata.Bucket
	if req.GetName() == "" {
		buckets = snap.Buckets()
	} else if b, ok := snap.Bucket(req.GetName()); ok {
		buckets = append(buckets, b)
	}
	resp := &pb.ListBucketsResponse{}
	for _, b := range buckets {
		isHidden := b.IsStreamLog() && req.GetName() == ""
		if !b.Internal && !isHidden {
			resp.Buckets = append(resp.Buckets, b.Proto())
		}
	}
	if req.GetUsage() {
		s.fillUsage(ctx, resp.GetBuckets())
	}
	return resp, nil
}

// DropBucket removes a bucket. Each node deletes the data when it learns of the drop.
func (s *bucketHandler) DropBucket(ctx context.Context, req *pb.DropBucketRequest) (*pb.DropBucketResponse, error) {
	if err := s.buckets.RefreshIfUnknown(ctx, req.GetName()); err != nil {
		return nil, err
	}
	if err := s.drainStream(ctx, req.GetName()); err != nil {
		return nil, err
	}
	missed, err := s.metadataManager.Catalog().Drop(ctx, req.GetName())
	if err != nil {
		return nil, rpcerr.FromBucketError(err)
	}
	return &pb.DropBucketResponse{MissedNodes: missed}, nil
}
