package wire

import (
	"maps"
	"slices"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/starling-db/starling/internal/transport/wire/wiretest"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

func TestEveryFieldMatchesProtobuf(t *testing.T) { codec.CheckEveryField(t) }

func TestEveryFieldIsDecodedByHand(t *testing.T) {
	wiretest.FastPath{
		Type: &pb.SessionRequest{}, Decodes: func(b []byte) bool { return decodeSessionRequest(sortFields(b)) != nil },
		Bodies: []protoreflect.Name{"get", "put", "own"},
	}.Check(t)
	wiretest.FastPath{
		Type: &pb.SessionReply{}, Decodes: func(b []byte) bool { return decodeSessionReply(b) != nil },
		Bodies: []protoreflect.Name{"get", "put", "own"},
		Except: []string{"SessionReply.error", "GetResponse.explain", "PutResponse.explain"},
	}.Check(t)
}

// sortFields orders the fields of an encoded message by number, as the client writes them. The standard
// codec writes a oneof last.
func sortFields(b []byte) []byte {
	fields := map[protowire.Number][]byte{}
	for len(b) > 0 {
		number, _, size := protowire.ConsumeField(b)
		fields[number], b = append(fields[number], b[:size]...), b[size:]
	}
	var sorted []byte
	for _, number := range slices.Sorted(maps.Keys(fields)) {
		sorted = append(sorted, fields[number]...)
	}
	return sorted
}
