package wire

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// messageTypes lists the message types with a custom decoder, one type without, and the request types with
// a custom encoder.
var messageTypes = []proto.Message{
	&pb.Frame{}, &pb.SessionRequests{}, &pb.SessionReplies{}, &pb.ItemKey{}, &pb.GetRequest{}, &pb.PutRequest{}, &pb.OwnRequest{},
}

func newEmptyMessage(m proto.Message) proto.Message { return m.ProtoReflect().New().Interface() }

// compareDecoders checks that the custom and standard decoders agree on b as a message of the given
// type. It returns the message, or nil if both reject b.
func compareDecoders(t *testing.T, kind proto.Message, b []byte) proto.Message {
	t.Helper()
	got, want := newEmptyMessage(kind), newEmptyMessage(kind)
	given := bytes.Clone(b)
	err, wantErr := Unmarshal(given, got), proto.Unmarshal(b, want)
	for i := range given { // simulate gRPC reusing the buffer
		given[i] = 0xff
	}
	if (err == nil) != (wantErr == nil) {
		t.Fatalf("%T %x: error %v, the generated code says %v", kind, b, err, wantErr)
	}
	if err != nil {
		return nil
	}
	if !proto.Equal(got, want) {
		t.Fatalf("%T %x is decoded to\n%v\nthe generated code says\n%v", kind, b, got, want)
	}
	return got
}

// compareEncoders checks that the custom and standard encoders produce the same bytes. If maps is
// set, the bytes need only decode to m, because map order is unspecified.
func compareEncoders(t *testing.T, m proto.Message, maps bool) {
	t.Helper()
	want, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	if size := Size(m); size != len(want) {
		t.Fatalf("%v has %d bytes, but Size returns %d", m, len(want), size)
	}
	got := make([]byte, len(want))
	if err := Encode(got, m); err != nil {
		t.Fatal(err)
	}
	if bytes.Equal(got, want) {
		return
	}
	again := newEmptyMessage(m)
	if err := proto.Unmarshal(got, again); err != nil || !proto.Equal(again, m) || !maps {
		t.Fatalf("%v is encoded as\n%x\nthe generated code says\n%x", m, got, want)
	}
}

// fillRandomFields sets a random subset of a message's fields. If odd is set, it may also add
// unknown fields.
func fillRandomFields(r *rand.Rand, m protoreflect.Message, depth int, odd bool) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		inOneof := f.ContainingOneof() != nil && !f.HasOptionalKeyword() // favor a oneof's first cases
		if f.Message() != nil && depth == 0 || r.IntN(4) == 0 || inOneof && r.IntN(3) > 0 && f.Number() > 11 {
			continue
		}
		switch {
		case f.IsMap(): // skipped: the encoding order is unspecified
		case f.IsList() && f.Message() != nil:
			for range r.IntN(4) {
				fillRandomFields(r, m.Mutable(f).List().AppendMutable().Message(), depth-1, odd)
			}
		case f.IsList():
			for range r.IntN(4) {
				m.Mutable(f).List().Append(randomScalar(r, f))
			}
		case f.Message() != nil:
			fillRandomFields(r, m.Mutable(f).Message(), depth-1, odd)
		default:
			m.Set(f, randomScalar(r, f))
		}
	}
	if odd && r.IntN(20) == 0 {
		m.SetUnknown(protowire.AppendVarint(protowire.AppendTag(nil, 1000, protowire.VarintType), 7))
	}
}

func randomScalar(r *rand.Rand, f protoreflect.FieldDescriptor) protoreflect.Value {
	number := r.Uint64() >> r.IntN(64)
	switch f.Kind() {
	case protoreflect.BytesKind:
		return protoreflect.ValueOfBytes(bytes.Repeat([]byte{byte(number)}, r.IntN(300)*r.IntN(2)))
	case protoreflect.StringKind:
		return protoreflect.ValueOfString([]string{"", "bucket", "Eimer für Öl"}[r.IntN(3)])
	case protoreflect.BoolKind:
		return protoreflect.ValueOfBool(number%2 == 0)
	case protoreflect.EnumKind:
		return protoreflect.ValueOfEnum(protoreflect.EnumNumber(int32(number)))
	case protoreflect.Int32Kind:
		return protoreflect.ValueOfInt32(int32(number))
	case protoreflect.Int64Kind, protoreflect.Sint64Kind:
		return protoreflect.ValueOfInt64(int64(number))
	case protoreflect.Uint32Kind, protoreflect.Fixed32Kind:
		return protoreflect.ValueOfUint32(uint32(number))
	case protoreflect.DoubleKind:
		return protoreflect.ValueOfFloat64(float64(number))
	default:
		return protoreflect.ValueOfUint64(number)
	}
}

// Random messages encode and decode as with the standard codec, also when their fields are
// reordered, duplicated or truncated.
func TestRandomMessagesMatchProtobuf(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for i := range 20_000 {
		kind := messageTypes[i%len(messageTypes)]
		m := newEmptyMessage(kind)
		fillRandomFields(r, m.ProtoReflect(), 5, i%2 == 0)
		compareEncoders(t, m, false)
		b, err := proto.Marshal(m)
		if err != nil {
			t.Fatal(err)
		}
		if !proto.Equal(compareDecoders(t, kind, b), m) {
			t.Fatalf("%v did not survive a round trip", m)
		}
		if len(b) > 0 {
			at := r.IntN(len(b))
			compareDecoders(t, kind, b[:at])
			compareDecoders(t, kind, slices.Concat(b[at:], b[:at]))
			compareDecoders(t, kind, slices.Concat(b, b))
			b[at] ^= 1 << r.IntN(8)
			compareDecoders(t, kind, b)
		}
	}
}

// Random frames rarely have these bodies, because later cases of the oneof replace them.
func TestRandomRepairMessagesMatchProtobuf(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		handoff, compared := new(pb.Handoff), new(pb.CompareItemsReply)
		fillRandomFields(r, handoff.ProtoReflect(), 2, true)
		fillRandomFields(r, compared.ProtoReflect(), 2, true)
		compareEncoders(t, &pb.Frame{
			Requests: []*pb.PeerRequest{{Id: 1, Background: true, Body: &pb.PeerRequest_Handoff{Handoff: handoff}}},
			Replies:  []*pb.PeerReply{{Id: 2, Body: &pb.PeerReply_CompareItems{CompareItems: compared}}},
		}, false)
	}
}

// The common messages must take the fast path. A codec that always fell back to the standard one
// would pass the other tests.
func TestCommonMessagesUseFastPath(t *testing.T) {
	for name, m := range sampleFrames() {
		b, err := proto.Marshal(m)
		if err != nil {
			t.Fatal(err)
		}
		got := newEmptyMessage(m)
		allocations := testing.AllocsPerRun(100, func() { _ = Unmarshal(b, got) })
		generated := testing.AllocsPerRun(100, func() { _ = proto.Unmarshal(b, got) })
		if allocations > generated/2 {
			t.Errorf("%s: %v allocations, %v by the generated code", name, allocations, generated)
		}
	}
}

// The fields of a decoded message share a buffer, but appending to one cannot overwrite another.
// Separate messages share no memory.
func TestAppendToDecodedFieldIsSafe(t *testing.T) {
	in := &pb.Frame{}
	for range 2 {
		in.Requests = append(in.Requests, &pb.PeerRequest{Body: &pb.PeerRequest_Write{Write: &pb.WriteState{
			Item: &pb.ItemAddress{PartitionKey: []byte("key"), SortKey: []byte("sort")}, State: []byte("state"), HintFor: []byte("node"),
		}}})
	}
	b, err := proto.Marshal(in)
	if err != nil {
		t.Fatal(err)
	}
	var got pb.Frame
	if err := Unmarshal(b, &got); err != nil {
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
		&pb.Frame{Requests: []*pb.PeerRequest{nil, {Body: &pb.PeerRequest_Read{}}, {Body: &pb.PeerRequest_Write{}}, {Body: &pb.PeerRequest_Vote{}}, {Id: 1}}},
		&pb.Frame{Replies: []*pb.PeerReply{nil, {Body: &pb.PeerReply_Read{}}, {Body: &pb.PeerReply_Write{}}, {Body: &pb.PeerReply_Vote{}}, {Id: 1}}},
		&pb.SessionReplies{Replies: []*pb.SessionReply{
			nil, {Body: &pb.SessionReply_Get{}}, {Body: &pb.SessionReply_Put{}}, {Id: 1},
			{Body: &pb.SessionReply_Get{Get: &pb.GetResponse{Versions: []*pb.Version{nil, {}}}}},
		}},
		(*pb.Frame)(nil), (*pb.PeerRequest)(nil), (*pb.PeerReply)(nil), (*pb.SessionReply)(nil), (*pb.SessionReplies)(nil),
		(*pb.GetRequest)(nil), (*pb.PutRequest)(nil), (*pb.OwnRequest)(nil),
	} {
		compareEncoders(t, m, false)
	}
}

// A string that is not UTF-8 is an error, as it is for the generated code.
func TestEncodeRejectsInvalidUTF8(t *testing.T) {
	for _, m := range []proto.Message{
		&pb.Frame{Replies: []*pb.PeerReply{{Error: &pb.PeerError{Message: "\xff"}}}}, &pb.GetRequest{Bucket: "\xff"},
	} {
		if _, err := proto.Marshal(m); err == nil {
			t.Fatalf("the generated code accepts %v", m)
		}
		if err := Encode(make([]byte, Size(m)), m); err == nil {
			t.Errorf("%v is encoded", m)
		}
	}
}

// FuzzDecode compares the custom decoders with the generated code, then compares the encoders on
// the decoded message.
func FuzzDecode(f *testing.F) {
	r := rand.New(rand.NewPCG(3, 4))
	for i := range 40 {
		m := newEmptyMessage(messageTypes[i%len(messageTypes)])
		fillRandomFields(r, m.ProtoReflect(), 5, i%8 < 4)
		b, err := proto.Marshal(m)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(byte(i), b)
	}
	for _, m := range sampleFrames() {
		b, err := proto.Marshal(m)
		if err != nil {
			f.Fatal(err)
		}
		for i := range messageTypes {
			f.Add(byte(i), b)
		}
	}
	f.Fuzz(func(t *testing.T, kind byte, b []byte) {
		if m := compareDecoders(t, messageTypes[int(kind)%len(messageTypes)], b); m != nil {
			compareEncoders(t, m, true)
		}
	})
}
