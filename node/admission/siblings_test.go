package admission

import (
	"testing"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

type siblingCounter struct{ reads int }

func (c *siblingCounter) RecordSiblingRead(string, *pb.ItemKey, int) { c.reads++ }

func TestReadWithoutSiblingsCostsNothing(t *testing.T) {
	responses := func(versions ...*pb.Version) [][2]any {
		got, items := &pb.GetResponse{Versions: versions}, []*pb.Item{{Versions: versions}}
		return [][2]any{
			{&pb.GetRequest{}, got},
			{&pb.GetRequest{}, &pb.GuaranteedResponse{Response: &pb.GuaranteedResponse_Get{Get: got}}},
			{&pb.OwnRequest{}, &pb.OwnReply{Item: got}},
			{&pb.BatchGetRequest{Keys: []*pb.ItemKey{{}}},
				&pb.BatchGetResponse{Results: []*pb.BatchGetResult{{Result: &pb.BatchGetResult_Ok{Ok: got}}}}},
			{&pb.QueryRequest{}, &pb.QueryResponse{Items: items}},
			{&pb.QueryIndexRequest{}, &pb.QueryIndexResponse{Items: items}},
			{&pb.ScanRequest{}, &pb.ScanResponse{Items: items}},
		}
	}
	counter, ctx := new(siblingCounter), t.Context()
	g := &Gate{opts: Options{Siblings: counter}}
	value, tombstone := &pb.Version{}, &pb.Version{Tombstone: true}
	for _, r := range append(responses(value), responses(value, tombstone)...) {
		if allocs := testing.AllocsPerRun(100, func() { g.recordSiblings(ctx, r[0], r[1]) }); allocs != 0 || counter.reads != 0 {
			t.Errorf("%T: %v allocations and %d recorded reads", r[1], allocs, counter.reads)
		}
	}
	for _, r := range responses(value, tombstone, value) {
		counter.reads = 0
		g.recordSiblings(ctx, r[0], r[1])
		g.recordSiblings(g.InternalContext(ctx), r[0], r[1])
		if counter.reads != 1 {
			t.Errorf("%T: recorded %d reads, want only the client's", r[1], counter.reads)
		}
	}
}
