package client

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Release 0.3 accepts the pointer /tags/*, but builds an index that ignores arrays. The functions in this
// file turn that into an error.

// isExtendedField reports whether f needs an index version above 0.
func isExtendedField(f *pb.IndexField) bool {
	return f.GetType() == pb.IndexFieldType_INDEX_FIELD_TYPE_BOOLEAN || strings.Contains(f.GetPointer()+"/", "/*/")
}

// createExtendedIndex calls CreateIndex only if the node knows index versions or already has the index.
func createExtendedIndex(
	node pb.IndexesClient, ctx context.Context, req *pb.CreateIndexRequest, opts ...grpc.CallOption,
) (*pb.CreateIndexResponse, error) {
	list, err := node.ListIndexes(ctx, &pb.ListIndexesRequest{Bucket: req.GetBucket()}, opts...)
	if err != nil {
		return nil, err
	}
	exists := slices.ContainsFunc(list.GetIndexes(), func(s *pb.IndexStatus) bool {
		return s.GetIndex().GetName() == req.GetIndex()
	})
	if !exists && list.GetMaxVersion() == 0 {
		return nil, status.Error(codes.Unimplemented, "the node cannot index booleans or array elements")
	}
	return node.CreateIndex(ctx, req, opts...)
}

// ignoresArrays reports whether an index of b has a wildcard that its version does not expand.
func ignoresArrays(b *pb.Bucket) bool {
	selectsElements := func(f *pb.IndexField) bool {
		isTableAttribute := len(b.GetSchema()) > 0 && strings.HasPrefix(f.GetPointer(), "/*/") // its name is "*"
		return isExtendedField(f) && !isTableAttribute
	}
	return slices.ContainsFunc(b.GetIndexes(), func(ix *pb.Index) bool {
		return ix.GetVersion() == 0 && slices.ContainsFunc(ix.GetFields(), selectsElements)
	})
}
