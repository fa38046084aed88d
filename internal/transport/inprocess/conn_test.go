package inprocess

import (
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/internal/transport/frames"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// The handlers of an embedding program may modify a reply, as they may with any other connection.
func TestItemsAreSharedOnlyOnRequest(t *testing.T) {
	for want, opts := range map[string][]grpc.CallOption{"a": {grpc.WaitForReady(true)}, "b": {ShareItems{}}} {
		key, out := []byte("a"), new(pb.QueryResponse)
		deliverReply(out, &pb.QueryResponse{Items: []*pb.Item{{Key: &pb.ItemKey{SortKey: key}}}}, opts)
		if out.Items[0].Key.SortKey[0] = 'b'; string(key) != want {
			t.Errorf("with %T, the node's key is %q, want %q", opts[0], key, want)
		}
		result, batch := new(pb.BatchGetResult), new(pb.BatchGetResponse)
		deliverReply(batch, &pb.BatchGetResponse{Results: []*pb.BatchGetResult{result}}, opts)
		if isShared := batch.Results[0] == result; isShared != (want == "b") {
			t.Errorf("with %T, the result of a batch is shared: %t", opts[0], isShared)
		}
	}
}

func TestUnencodableRequestIsRejected(t *testing.T) {
	st := status.Convert(decodeRequest(new(frames.RawMessage), &pb.PutRequest{Bucket: "\xff"}))
	if st.Code() != codes.InvalidArgument || len(st.Details()) != 1 {
		t.Errorf("got %v with the details %v, want INVALID_ARGUMENT with a reason", st, st.Details())
	}
}
