package admin

import (
	"context"
	"fmt"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// SetBucketLimit changes the size limits for a pattern of bucket names, and stores them on a majority.
func (s *bucketHandler) SetBucketLimit(
	ctx context.Context, req *pb.SetBucketLimitRequest,
) (*pb.SetBucketLimitResponse, error) {
	// The request may leave one limit as it is, so start from the latest ones.
	if err := s.buckets.RefreshMetadata(ctx); err != nil {
		return nil, err
	}
	limit, err := s.metadataManager.SetBucketLimit(ctx, req)
	if err != nil {
		return nil, rpcerr.FromBucketError(err)
	}
	if err := s.metadataManager.SyncWithMajority(ctx); err != nil {
		return nil, rpcerr.Rejected(codes.Unavailable, pb.Reason_REASON_OUTCOME_UNKNOWN,
			fmt.Errorf("the change may not have taken effect: %w", err))
	}
	return &pb.SetBucketLimitResponse{Limit: limit}, nil
}
