package wire

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/transport/wire/wiretest"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

var codec = wiretest.Codec{
	Size: Size, Encode: Encode, Unmarshal: Unmarshal, Frames: sampleFrames(),
	// Only ItemKey has neither a custom encoder nor a custom decoder.
	Types: []proto.Message{
		&pb.SessionRequests{}, &pb.SessionReplies{}, &pb.GetRequest{}, &pb.PutRequest{}, &pb.OwnRequest{}, &pb.ItemKey{},
	},
}

func TestRandomMessagesMatchProtobuf(t *testing.T) { codec.CheckRandomMessages(t) }

func TestCommonMessagesUseFastPath(t *testing.T) { codec.CheckAllocations(t) }

func FuzzDecode(f *testing.F) { codec.Fuzz(f) }

// The encoder handles nil messages and bodies, which code can construct but no decoder returns.
func TestEncodeNilMessages(t *testing.T) {
	for _, m := range []proto.Message{
		&pb.SessionReplies{Replies: []*pb.SessionReply{
			nil, {Body: &pb.SessionReply_Get{}}, {Body: &pb.SessionReply_Put{}}, {Id: 1},
			{Body: &pb.SessionReply_Get{Get: &pb.GetResponse{Versions: []*pb.Version{nil, {}}}}},
		}},
		(*pb.SessionReply)(nil), (*pb.SessionReplies)(nil),
		(*pb.GetRequest)(nil), (*pb.PutRequest)(nil), (*pb.OwnRequest)(nil),
	} {
		codec.CheckEncoding(t, m)
	}
}

// A string that is not UTF-8 is an error, as it is for the generated code.
func TestEncodeRejectsInvalidUTF8(t *testing.T) {
	m := &pb.GetRequest{Bucket: "\xff"}
	if _, err := proto.Marshal(m); err == nil {
		t.Fatalf("the generated code accepts %v", m)
	}
	if err := Encode(make([]byte, Size(m)), m); err == nil {
		t.Errorf("%v is encoded", m)
	}
}
