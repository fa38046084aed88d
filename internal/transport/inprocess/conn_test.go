package inprocess

import (
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/internal/transport/frames"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

func TestUnencodableRequestIsRejected(t *testing.T) {
	st := status.Convert(decodeRequest(new(frames.RawMessage), &pb.PutRequest{Bucket: "\xff"}))
	if st.Code() != codes.InvalidArgument || len(st.Details()) != 1 {
		t.Errorf("got %v with the details %v, want INVALID_ARGUMENT with a reason", st, st.Details())
	}
}
