package transport

import (
	"bytes"
	"testing"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/transport/peerwire"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"
)

// FuzzDecode compares the decoder with standard protobuf: accepted input must decode identically,
// and rejected input must be malformed or have too many items.
func FuzzDecode(f *testing.F) {
	for _, frame := range []*peerpb.Frame{
		{},
		{Hlc: 7, Hello: testIdentity(1).hello(NodeID{2}, testTime)},
		{Requests: []*peerpb.PeerRequest{pingRequest(), readRequest("key"), writeRequest(10)}},
		{Replies: []*peerpb.PeerReply{{Id: 1, Error: &peerpb.PeerError{Reason: "OVERLOADED", Metadata: map[string]string{"a": "b"}}}}},
	} {
		b, err := proto.Marshal(frame)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}
	f.Add(bytes.Repeat([]byte{0x1a, 0}, MaxFrameItems+10))
	f.Add([]byte{0x1a, 0xff, 0xff, 0xff, 0xff, 0x0f})
	f.Fuzz(func(t *testing.T, b []byte) {
		in := incomingFrame{maxBytes: 1 << 20}
		err := peerwire.NewCodec().Unmarshal(mem.BufferSlice{mem.SliceBuffer(b)}, &in)
		var want peerpb.Frame
		protoErr := proto.Unmarshal(b, &want)
		switch {
		case err == nil && (protoErr != nil || !proto.Equal(in.frame, &want)):
			t.Errorf("decoded %v, protobuf says %v, %v", in.frame, &want, protoErr)
		case err == nil && len(in.frame.Requests)+len(in.frame.Replies) > MaxFrameItems+3:
			t.Errorf("%d items", len(in.frame.Requests)+len(in.frame.Replies))
		case err != nil && protoErr == nil && len(b) < MaxFrameItems:
			t.Errorf("refused: %v", err)
		}
	})
}

func TestCodecLimitsFrameSize(t *testing.T) {
	b, err := proto.Marshal(&peerpb.Frame{Requests: []*peerpb.PeerRequest{writeRequest(1000)}})
	if err != nil {
		t.Fatal(err)
	}
	// Split the frame across buffers, as the network would.
	pieces := mem.BufferSlice{mem.SliceBuffer(b[:10]), mem.SliceBuffer(b[10:])}
	in := incomingFrame{maxBytes: len(b)}
	if err := peerwire.NewCodec().Unmarshal(pieces, &in); err != nil || in.size != len(b) ||
		len(in.frame.Requests) != 1 {
		t.Errorf("at the limit: %v, %+v", err, in)
	}
	in = incomingFrame{maxBytes: len(b) - 1}
	if err := peerwire.NewCodec().Unmarshal(pieces, &in); err == nil {
		t.Error("a frame above the limit was accepted")
	}
}
