package protolimit

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

func encodeField(field protoreflect.FieldDescriptor, content []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(nil, field.Number(), protowire.BytesType), content)
}

// longLists returns one encoded message for each list or map within m, in which it has 100 empty elements.
func longLists(m protoreflect.MessageDescriptor, enclosing ...protoreflect.MessageDescriptor) (messages [][]byte) {
	for i := range m.Fields().Len() {
		field := m.Fields().Get(i)
		if field.Cardinality() == protoreflect.Repeated && !field.IsPacked() {
			messages = append(messages, bytes.Repeat(encodeField(field, nil), 100))
		}
		if field.Message() != nil && !slices.Contains(enclosing, field.Message()) {
			for _, nested := range longLists(field.Message(), append(enclosing, m)...) {
				messages = append(messages, encodeField(field, nested))
			}
		}
	}
	return messages
}

func TestEveryListIsCounted(t *testing.T) {
	for m := range protoregistry.GlobalTypes.RangeMessages {
		if m.Descriptor().ParentFile().Package() != "starling.v1" {
			continue
		}
		for _, b := range longLists(m.Descriptor()) {
			if err := CheckOverhead(b, m.Zero().Interface(), 99*stringOverhead); !errors.Is(err, ErrTooManyElements) {
				t.Errorf("%s %.12x: got %v", m.Descriptor().Name(), b, err)
			}
		}
	}
}

// A Session stream limits only the number of calls, which is enough while no call has a list.
func TestSessionCallsHaveNoLists(t *testing.T) {
	if lists := longLists(new(pb.SessionRequest).ProtoReflect().Descriptor()); len(lists) > 0 {
		t.Errorf("a call has %d lists, which the session must count before it decodes them", len(lists))
	}
}

func TestDenseValidMessagesPass(t *testing.T) {
	sibling := &pb.Version{Dot: &pb.Dot{Actor: 1, Hlc: 1}, RequestId: make([]byte, 16)}
	absent := &peerpb.ReadDigestsReply{Digests: make([][]byte, 1000)}
	for _, m := range []proto.Message{
		&pb.ScanResponse{Items: slices.Repeat([]*pb.Item{{Versions: slices.Repeat([]*pb.Version{sibling}, 20)}}, 10_000)},
		&peerpb.Frame{Replies: slices.Repeat([]*peerpb.PeerReply{
			{Body: &peerpb.PeerReply_ReadDigests{ReadDigests: absent}},
		}, 600)},
		&pb.StatusResponse{Lags: slices.Repeat([]*pb.PartitionLag{{Partition: 1000, N: 3}}, 5<<16)},
	} {
		b, err := proto.Marshal(m)
		if err := errors.Join(err, Check(b, m)); err != nil {
			t.Errorf("%T: %v", m, err)
		}
	}
}

func FuzzCheckOverhead(f *testing.F) {
	f.Add([]byte("\x1a\x02\x52\x00"))
	f.Fuzz(func(t *testing.T, b []byte) {
		err := CheckOverhead(b, new(peerpb.Frame), 10*int64(len(b)))
		if err != nil && !errors.Is(err, ErrTooManyElements) && proto.Unmarshal(b, new(peerpb.Frame)) == nil {
			t.Errorf("rejected a well-formed message: %v", err)
		}
	})
}
