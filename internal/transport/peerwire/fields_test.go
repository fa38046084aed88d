package peerwire

import (
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/transport/wire/wiretest"
)

func TestEveryFieldMatchesProtobuf(t *testing.T) { codec.CheckEveryField(t) }

func TestEveryFieldIsDecodedByHand(t *testing.T) {
	wiretest.FastPath{
		Type: &peerpb.Frame{}, Decodes: func(b []byte) bool { return decodeFrame(b, new(peerpb.Frame), nil) },
		Except: []string{"Frame.hello", "Frame.fragment", "Frame.last_fragment", "Frame.received"},
	}.Check(t)
	wiretest.FastPath{
		Type: &peerpb.PeerRequest{}, Decodes: func(b []byte) bool { return decodeRequest(b, nil) != nil },
		Bodies: []protoreflect.Name{"write", "read", "vote", "write_batch"},
		Except: []string{"PeerRequest.ticket"},
	}.Check(t)
	wiretest.FastPath{
		Type: &peerpb.PeerReply{}, Decodes: func(b []byte) bool { return decodeReply(b) != nil },
		Bodies: []protoreflect.Name{"write", "read", "vote"},
		Except: []string{"PeerReply.error", "WriteStateReply.missing_marks"},
	}.Check(t)
}
