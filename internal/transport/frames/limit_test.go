package frames

import (
	"errors"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/encoding/protolimit"
	"github.com/starling-db/starling/internal/transport/wire"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

func TestNestedListsAreLimited(t *testing.T) {
	const count = 300_000
	get := &pb.GetResponse{Versions: slices.Repeat([]*pb.Version{{}}, count)}
	for _, m := range []proto.Message{
		get,
		&pb.SessionReplies{Replies: []*pb.SessionReply{{Body: &pb.SessionReply_Get{Get: get}}}},
	} {
		data, err := NewCodec().Marshal(m)
		if err != nil {
			t.Fatal(err)
		}
		empty := m.ProtoReflect().New().Interface()
		for _, err := range []error{NewCodec().Unmarshal(data, empty), wire.Unmarshal(data.Materialize(), empty)} {
			if !errors.Is(err, protolimit.ErrTooManyElements) {
				t.Errorf("%T: got %v", m, err)
			}
		}
	}
}
