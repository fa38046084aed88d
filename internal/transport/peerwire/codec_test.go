package peerwire

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/encoding/protolimit"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/transport/wire"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Frames encode like any other message, with or without a pooled buffer, and a frame that cannot be
// encoded returns an error.
func TestFrameEncoding(t *testing.T) {
	c := NewCodec()
	for _, size := range []int{0, 10, 100_000, 2 * wire.MaxCopiedBytes} {
		value := bytes.Repeat([]byte("v"), size)
		for _, want := range []proto.Message{
			&peerpb.Frame{Hlc: 1, Requests: []*peerpb.PeerRequest{{Id: 1, Body: &peerpb.PeerRequest_Write{Write: &peerpb.WriteState{State: value}}}}},
			&pb.SessionReplies{Replies: []*pb.SessionReply{{Id: 1, Body: &pb.SessionReply_Get{Get: &pb.GetResponse{Context: value}}}}},
		} {
			plain, err := proto.Marshal(want)
			if err != nil {
				t.Fatal(err)
			}
			measured := SizedMessage{Message: want}
			data, err := c.Marshal(&measured)
			if err != nil || measured.Size != len(plain) || !bytes.Equal(data.Materialize(), plain) {
				t.Fatalf("%T encodes differently: %d bytes, want %d, %v", want, measured.Size, len(plain), err)
			}
			got := want.ProtoReflect().New().Interface()
			if err := c.Unmarshal(data, got); err != nil || !proto.Equal(got, want) {
				t.Errorf("%T decodes differently: %v", want, err)
			}
			data.Free()
		}
		bad := &peerpb.Frame{Replies: []*peerpb.PeerReply{{Error: &peerpb.PeerError{Message: "\xff" + string(value)}}}}
		if _, err := c.Marshal(bad); err == nil {
			t.Error("a string that is not UTF-8 is sent")
		}
	}
}

// A decoded frame must not alias a buffer that returns to the pool.
func TestDecodedFrameSurvivesBufferReuse(t *testing.T) {
	for _, size := range []int{wire.MaxCopiedBytes - 100, wire.MaxCopiedBytes, wire.MaxCopiedBytes + 100} {
		var decoded [2]decodedFrame
		for i := range decoded {
			write := &peerpb.PeerRequest_Write{Write: &peerpb.WriteState{State: bytes.Repeat([]byte{byte(i)}, size)}}
			data, err := NewCodec().Marshal(&peerpb.Frame{Requests: []*peerpb.PeerRequest{{Body: write}}})
			if err != nil {
				t.Fatal(err)
			}
			b := data.Materialize()
			chunks := mem.BufferSlice{mem.SliceBuffer(b[:10]), mem.SliceBuffer(b[10:])}
			if err := NewCodec().Unmarshal(chunks, &decoded[i]); err != nil {
				t.Fatal(err)
			}
		}
		if !bytes.Equal(decoded[0].frame.GetRequests()[0].GetWrite().GetState(), make([]byte, size)) {
			t.Errorf("a state of %d bytes was overwritten by the next frame", size)
		}
	}
}

type decodedFrame struct{ frame peerpb.Frame }

func (d *decodedFrame) Decode(b []byte) error { return Unmarshal(b, &d.frame, nil) }

func TestNestedListsAreLimited(t *testing.T) {
	changes := &peerpb.ReadChangesReply{Items: slices.Repeat([]*peerpb.RangeItem{{}}, 300_000)}
	data, err := NewCodec().Marshal(&peerpb.Frame{Replies: []*peerpb.PeerReply{{Body: &peerpb.PeerReply_ReadChanges{ReadChanges: changes}}}})
	if err != nil {
		t.Fatal(err)
	}
	for _, err := range []error{NewCodec().Unmarshal(data, new(peerpb.Frame)), Unmarshal(data.Materialize(), new(peerpb.Frame), nil)} {
		if !errors.Is(err, protolimit.ErrTooManyElements) {
			t.Errorf("got %v", err)
		}
	}
}
