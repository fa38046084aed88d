package client

import (
	"context"
	"testing"

	"google.golang.org/protobuf/proto"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// TestSessionCarriesTraceparent checks that a session request carries the caller's traceparent, if there is
// one.
func TestSessionCarriesTraceparent(t *testing.T) {
	request := &pb.GetRequest{Bucket: "b", Key: &pb.ItemKey{PartitionKey: []byte("k")}}
	for _, parent := range []string{"", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"} {
		s := sessionMux{traceparent: func(context.Context) string { return parent }}
		c := newSessionCall(fieldGet, request, proto.Size(request))
		s.addTraceparent(t.Context(), c)
		sent, got := &pb.SessionRequest{Id: 1<<64 - 1, TimeoutUs: 1<<64 - 1}, &pb.SessionRequest{}
		sent.ProtoReflect().SetUnknown(c.body)
		b, err := proto.Marshal(sent)
		if err != nil {
			t.Fatal(err)
		}
		if err := proto.Unmarshal(b, got); err != nil || got.GetTraceparent() != parent ||
			!proto.Equal(got.GetGet(), request) || len(b) > c.size {
			t.Errorf("%d bytes of %d: %v, %v", len(b), c.size, got, err)
		}
	}
}
