package admission

import (
	"context"
	"slices"
	"testing"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/node/top"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

func TestRecordLoad(t *testing.T) {
	key, value := &pb.ItemKey{PartitionKey: []byte("pk"), SortKey: []byte("s")}, make([]byte, 10)
	versions := []*pb.Version{{Value: value}}
	got := &pb.GetResponse{Versions: versions}
	ctx, snapshot := context.WithValue(t.Context(), callerKey{}, "ann"), new(metadata.Snapshot)
	for _, c := range []struct {
		req, reply      any
		err             error
		requests, bytes uint64
	}{
		{&pb.GetRequest{Key: key}, got, nil, 1, 13},
		{&pb.GetRequest{Key: key}, &pb.GuaranteedResponse{Response: &pb.GuaranteedResponse_Get{Get: got}}, nil, 1, 13},
		{&pb.OwnRequest{Key: key}, &pb.OwnReply{Item: got}, nil, 1, 13},
		{&pb.OwnRequest{Key: key, DigestOnly: true}, &pb.OwnReply{}, nil, 0, 0},
		{&pb.OwnRequest{Key: key}, nil, TooLargeForSessionError(1), 0, 0},
		{&pb.BatchGetRequest{Keys: []*pb.ItemKey{key, nil}}, (*pb.BatchGetResponse)(nil), nil, 2, 3},
		{&pb.BatchPutRequest{Items: []*pb.BatchPutItem{{Key: key, Value: value}, {Key: key}}}, nil, nil, 2, 16},
		{&pb.TransactGetRequest{Items: []*pb.TransactItem{{Key: key}, {Key: key}}},
			&pb.TransactGetResponse{Items: []*pb.GetResponse{got, got}}, nil, 2, 26},
		{&pb.QueryRequest{PartitionKey: []byte("pk")},
			&pb.QueryResponse{Items: []*pb.Item{{Key: key, Versions: versions}}}, nil, 1, 15},
		{&pb.StatusRequest{}, &pb.StatusResponse{}, nil, 0, 0},
	} {
		g := &Gate{opts: Options{Traffic: &fakeNode{}, Load: top.NewRecorder(func() top.Buckets { return snapshot })}}
		g.RecordLoad(ctx, c.req, c.reply, c.err)
		_, users := g.opts.Load.Totals()
		var total top.Total
		if i := slices.IndexFunc(users, func(u top.Total) bool { return u.Label == "ann" }); i >= 0 {
			total = users[i]
		}
		if total.Requests != c.requests || total.Bytes != c.bytes {
			t.Errorf("%T %v: got %+v, want %d requests and %d bytes", c.req, c.req, total, c.requests, c.bytes)
		}
		if allocs := testing.AllocsPerRun(10, func() { g.RecordLoad(ctx, c.req, c.reply, nil) }); allocs != 0 {
			t.Errorf("%T: %v allocations", c.req, allocs)
		}
	}
}
