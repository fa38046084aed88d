package admission

import (
	"context"

	"github.com/starling-db/starling/node/top"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// RecordLoad attributes an admitted request and its response to the caller, and to the buckets and keys
// that it names. ctx is the context from Enter, and err is the request's result. RecordLoad ignores
// anything but data requests, and reads that the client will repeat with another RPC.
func (g *Gate) RecordLoad(ctx context.Context, req, reply any, err error) {
	if !IsLargeReadRejection(err) {
		g.recordItems(ctx, req, reply)
		g.observeResult(ctx, numRangeDeletes(reply), max(BytesRead(ctx), responseBytes(reply)))
	}
}

func (g *Gate) recordItems(ctx context.Context, req, reply any) {
	g.recordSiblings(ctx, req, reply)
	items := numRequestItems(req)
	if items == 0 || g.opts.Load == nil {
		return
	}
	user := CallerName(ctx)
	unreturned := unreturnedBytes(ctx, req, reply) / items
	for i := range items {
		item := requestItem(req, i)
		g.opts.Load.Record(&top.Access{
			User: user, Bucket: item.bucket, PartitionKey: item.partitionKey, SortKey: item.sortKey,
			Requests: 1 + numRangeDeletes(reply), Bytes: item.bytes + responseItemBytes(reply, i) + unreturned,
			Writes: item.writes,
		})
	}
}

// ReadPermission returns a function that reports whether the caller may read the items of a partition
// key. A refusal is not recorded as a denied call.
func (g *Gate) ReadPermission(ctx context.Context) func(bucket string, partitionKey []byte) bool {
	user, err := g.authenticate(ctx, pb.KV_Get_FullMethodName)
	return func(bucket string, partitionKey []byte) bool {
		if err != nil || user == "" || !g.opts.EnforcePermissions {
			return err == nil
		}
		req := &pb.GetRequest{Bucket: bucket, Key: &pb.ItemKey{PartitionKey: partitionKey}}
		return g.opts.Access.AuthorizeLocally(user, pb.KV_Get_FullMethodName, req) == nil
	}
}

// reportedUser returns the user for the call's slow-request report. A forwarded write has none, because
// only the node that received it knows the user.
func (c *Call) reportedUser() string {
	switch {
	case c.Forwarded:
		return ""
	case c.user != "":
		return c.user
	}
	return CallerName(c.Context)
}
