package admission

import (
	"cmp"
	"context"

	"github.com/starling-db/starling/internal/metadata"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// SiblingRecorder counts the reads that return siblings.
type SiblingRecorder interface {
	// RecordSiblingRead records that a read returned several values for an item. It must not retain key.
	RecordSiblingRead(bucket string, key *pb.ItemKey, values int)
}

// recordSiblings records each item that has siblings in the response to a read, or in one message of a
// scan. It does not allocate unless it finds one.
//
// It inspects the response, and not the replicas' states, so that it counts only the siblings that a
// caller must merge. A response lacks expired versions, the versions that a conflict policy has
// combined, and the items that a write or an index query read without returning them.
func (g *Gate) recordSiblings(ctx context.Context, req, reply any) {
	switch r := reply.(type) {
	case *pb.GetResponse:
		g.recordIfSiblings(ctx, req, 0, nil, r.GetVersions())
	case *pb.GuaranteedResponse:
		g.recordIfSiblings(ctx, req, 0, nil, r.GetGet().GetVersions())
	case *pb.OwnReply:
		// Only one owner returns the item in a client-coordinated read, so the read counts once.
		g.recordIfSiblings(ctx, req, 0, nil, r.GetItem().GetVersions())
	case *pb.BatchGetResponse:
		for i, result := range r.GetResults() {
			g.recordIfSiblings(ctx, req, i, nil, result.GetOk().GetVersions())
		}
	case interface{ GetItems() []*pb.Item }: // a query, an index query or a scan
		if options, ok := req.(interface{ GetKeysOnly() bool }); ok && options.GetKeysOnly() {
			return
		}
		for _, item := range r.GetItems() {
			g.recordIfSiblings(ctx, req, 0, item.GetKey(), item.GetVersions())
		}
	}
}

// recordIfSiblings examines the versions that answer item i of req. If key is nil, that item has the key.
func (g *Gate) recordIfSiblings(ctx context.Context, req any, i int, key *pb.ItemKey, versions []*pb.Version) {
	if len(versions) < 2 {
		return
	}
	// A value next to a tombstone needs no merge: the client libraries and the HTTP API return that value.
	values := 0
	for _, v := range versions {
		if !v.GetTombstone() {
			values++
		}
	}
	if values < 2 || g.opts.Siblings == nil || isInternal(ctx) {
		return
	}
	item := requestItem(req, i)
	if key == nil {
		key = &pb.ItemKey{PartitionKey: item.partitionKey, SortKey: item.sortKey}
	}
	g.opts.Siblings.RecordSiblingRead(cmp.Or(item.bucket, metadata.DefaultBucket), key, values)
}
