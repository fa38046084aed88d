package peerwire

import (
	"math/rand/v2"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/transport/wire/wiretest"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

var codec = wiretest.Codec{
	Size: Size, Encode: encodeTo, Types: []proto.Message{&peerpb.Frame{}}, Frames: sampleFrames(),
	Unmarshal: func(b []byte, m proto.Message) error { return Unmarshal(b, m.(*peerpb.Frame), nil) },
}

func TestRandomMessagesMatchProtobuf(t *testing.T) { codec.CheckRandomMessages(t) }

func TestCommonMessagesUseFastPath(t *testing.T) { codec.CheckAllocations(t) }

func FuzzDecode(f *testing.F) { codec.Fuzz(f) }

// Random frames rarely have these bodies, because later cases of the oneof replace them.
func TestRandomRepairMessagesMatchProtobuf(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		handoff, compared := new(peerpb.Handoff), new(peerpb.CompareItemsReply)
		wiretest.FillRandomFields(r, handoff.ProtoReflect(), 2, true)
		wiretest.FillRandomFields(r, compared.ProtoReflect(), 2, true)
		codec.CheckEncoding(t, &peerpb.Frame{
			Requests: []*peerpb.PeerRequest{{Id: 1, Background: true, Body: &peerpb.PeerRequest_Handoff{Handoff: handoff}}},
			Replies:  []*peerpb.PeerReply{{Id: 2, Body: &peerpb.PeerReply_CompareItems{CompareItems: compared}}},
		})
	}
}

// The fields of a decoded message share a buffer, but appending to one cannot overwrite another.
// Separate messages share no memory.
func TestAppendToDecodedFieldIsSafe(t *testing.T) {
	in := &peerpb.Frame{}
	for range 2 {
		in.Requests = append(in.Requests, &peerpb.PeerRequest{Body: &peerpb.PeerRequest_Write{Write: &peerpb.WriteState{
			Item: &pb.ItemAddress{PartitionKey: []byte("key"), SortKey: []byte("sort")}, State: []byte("state"), HintFor: []byte("node"),
		}}})
	}
	b, err := proto.Marshal(in)
	if err != nil {
		t.Fatal(err)
	}
	var got peerpb.Frame
	if err := Unmarshal(b, &got, nil); err != nil {
		t.Fatal(err)
	}
	w := got.GetRequests()[0].GetWrite()
	for _, field := range [][]byte{w.GetItem().GetPartitionKey(), w.GetItem().GetSortKey(), w.GetState()} {
		_ = append(field, "xxxxxxxxxx"...)
		if cap(field) != len(field) {
			t.Errorf("%q has spare capacity", field)
		}
	}
	if !proto.Equal(&got, in) {
		t.Errorf("appending to a field has changed another: %v", &got)
	}
}

// The encoder handles nil messages and bodies, which code can construct but no decoder returns.
func TestEncodeNilMessages(t *testing.T) {
	for _, m := range []proto.Message{
		&peerpb.Frame{Requests: []*peerpb.PeerRequest{nil, {Body: &peerpb.PeerRequest_Read{}}, {Body: &peerpb.PeerRequest_Write{}}, {Body: &peerpb.PeerRequest_Vote{}}, {Id: 1}}},
		&peerpb.Frame{Replies: []*peerpb.PeerReply{nil, {Body: &peerpb.PeerReply_Read{}}, {Body: &peerpb.PeerReply_Write{}}, {Body: &peerpb.PeerReply_Vote{}}, {Id: 1}}},
		(*peerpb.Frame)(nil), (*peerpb.PeerRequest)(nil), (*peerpb.PeerReply)(nil),
	} {
		codec.CheckEncoding(t, m)
	}
}

// A string that is not UTF-8 is an error, as it is for the generated code.
func TestEncodeRejectsInvalidUTF8(t *testing.T) {
	m := &peerpb.Frame{Replies: []*peerpb.PeerReply{{Error: &peerpb.PeerError{Message: "\xff"}}}}
	if _, err := proto.Marshal(m); err == nil {
		t.Fatalf("the generated code accepts %v", m)
	}
	if err := encodeTo(make([]byte, Size(m)), m); err == nil {
		t.Errorf("%v is encoded", m)
	}
}
