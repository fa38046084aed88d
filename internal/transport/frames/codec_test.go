package frames

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

func TestWalkFields(t *testing.T) {
	frame := func(items ...string) (b []byte) {
		for _, item := range items {
			b = protowire.AppendTag(b, 1, protowire.BytesType)
			b = protowire.AppendString(b, item)
		}
		return b
	}
	number := protowire.AppendVarint(protowire.AppendTag(nil, 7, protowire.VarintType), 300)
	stop := errors.New("enough")
	for _, test := range []struct {
		name      string
		b         []byte
		maxFields int
		want      error
		seen      []string
	}{
		{"nothing", nil, 0, nil, nil},
		{"items", frame("a", "", "bc"), 3, nil, []string{"a", "", "bc"}},
		{"one too many", frame("a", "b", "c"), 2, ErrTooLarge, []string{"a", "b"}},
		{"scalar fields count but are not visited", append(frame("a"), number...), 2, nil, []string{"a"}},
		{"unknown fields count", append(bytes.Clone(number), number...), 1, ErrTooLarge, nil},
		{"cut short", frame("abc")[:3], 2, ErrMalformed, nil},
		{"no tag", []byte{0x80}, 2, ErrMalformed, nil},
		{"a group that does not end", []byte{0x0b}, 2, ErrMalformed, nil},
		{"an item that is refused", frame("a", "stop", "b"), 3, stop, []string{"a", "stop"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			var seen []string
			err := WalkFields(test.b, test.maxFields, func(num protowire.Number, item []byte) error {
				if num != 1 {
					t.Errorf("visited field %d", num)
				}
				seen = append(seen, string(item))
				if string(item) == "stop" {
					return stop
				}
				return nil
			})
			if !errors.Is(err, test.want) || (err == nil) != (test.want == nil) {
				t.Errorf("error %v, want %v", err, test.want)
			}
			if len(seen) != len(test.seen) {
				t.Fatalf("saw %q, want %q", seen, test.seen)
			}
			for i := range seen {
				if seen[i] != test.seen[i] {
					t.Errorf("saw %q, want %q", seen, test.seen)
				}
			}
		})
	}
}

// recordingReceiver is a Receiver that records a copy of its input, because it must not retain the
// original.
type recordingReceiver struct {
	b   []byte
	err error
}

func (r *recordingReceiver) Decode(b []byte) error {
	r.b = bytes.Clone(b)
	return r.err
}

func TestCodec(t *testing.T) {
	c := NewCodec()
	// The message may be split across buffers.
	pieces := mem.BufferSlice{mem.SliceBuffer("hello, "), mem.SliceBuffer("world")}
	var in recordingReceiver
	if err := c.Unmarshal(pieces, &in); err != nil || string(in.b) != "hello, world" {
		t.Errorf("%q, %v", in.b, err)
	}
	in.err = errors.New("no")
	if err := c.Unmarshal(pieces, &in); !errors.Is(err, in.err) {
		t.Error(err)
	}
	// All other types use the standard protobuf encoding.
	want := &pb.ItemKey{PartitionKey: []byte("p"), SortKey: []byte("s")}
	out, err := c.Marshal(want)
	if err != nil || out.Len() != proto.Size(want) {
		t.Fatalf("%d bytes, %v", out.Len(), err)
	}
	defer out.Free()
	var got pb.ItemKey
	if err := c.Unmarshal(out, &got); err != nil || !proto.Equal(want, &got) {
		t.Errorf("%v, %v", &got, err)
	}
	if c.Name() != "proto" {
		t.Errorf("codec name = %q", c.Name())
	}
}

// Frames are filled in order, up to the count and byte limits. An oversized message is sent alone.
func TestBatchSize(t *testing.T) {
	for _, test := range []struct {
		waiting      []int
		count, total int
	}{
		{nil, 0, 0}, {[]int{5}, 1, 5}, {[]int{50, 1}, 1, 50}, {[]int{1, 50}, 1, 1}, {[]int{5, 5, 1}, 2, 10}, {[]int{1, 1, 1, 1}, 3, 3},
	} {
		if count, total := BatchSize(test.waiting, 3, 10, func(size int) int { return size }); count != test.count || total != test.total {
			t.Errorf("%v: %d messages of %d bytes, want %d of %d", test.waiting, count, total, test.count, test.total)
		}
	}
	if count, _ := BatchSize([]int{1}, 0, 10, func(size int) int { return size }); count != 0 {
		t.Error("the batch is not empty despite a count limit of 0")
	}
}

// WalkFields terminates on any input and never visits more fields than its limit.
func FuzzWalk(f *testing.F) {
	for _, m := range []proto.Message{
		&pb.SessionRequests{Requests: []*pb.SessionRequest{{Id: 1, Body: &pb.SessionRequest_Get{Get: &pb.GetRequest{}}}, {Id: 2}}},
		&pb.ItemKey{PartitionKey: []byte("p"), SortKey: []byte("s")},
	} {
		b, err := proto.Marshal(m)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
		f.Add(b[:len(b)-1])
	}
	f.Add([]byte{0x0b, 0x0c, 0xff})
	f.Fuzz(func(t *testing.T, b []byte) {
		const maxFields = 3
		items := 0
		err := WalkFields(b, maxFields, func(protowire.Number, []byte) error { items++; return nil })
		if items > maxFields {
			t.Errorf("visited %d items, want at most %d", items, maxFields)
		}
		if err != nil && !errors.Is(err, ErrTooLarge) && !errors.Is(err, ErrMalformed) {
			t.Errorf("unexpected error: %v", err)
		}
	})
}

// A RawMessage reports its size and decodes like any other message.
func TestRawMessage(t *testing.T) {
	want := &pb.GetRequest{Bucket: strings.Repeat("b", 100_000)}
	data, err := NewCodec().Marshal(want)
	if err != nil {
		t.Fatal(err)
	}
	size := data.Len()
	var a RawMessage
	if err := NewCodec().Unmarshal(data, &a); err != nil {
		t.Fatal(err)
	}
	data.Free() // as gRPC does
	var got pb.GetRequest
	if err := a.Decode(&got); err != nil || a.Len() != size || !proto.Equal(&got, want) {
		t.Errorf("got %d bytes, want %d and an equal message: %v", a.Len(), size, err)
	}
	a.Free()
}

// A TrackedMessage encodes like any other message. OnRelease is called exactly once, when gRPC
// releases the buffer.
func TestTrackedMessage(t *testing.T) {
	for _, size := range []int{0, 10, 100_000} {
		m, releases := &pb.GetRequest{Bucket: strings.Repeat("b", size)}, 0
		got, err := NewCodec().Marshal(&TrackedMessage{Message: m, OnRelease: func() { releases++ }})
		if err != nil {
			t.Fatal(err)
		}
		want, err := proto.Marshal(m)
		if err != nil || !bytes.Equal(got.Materialize(), want) {
			t.Errorf("a message of %d bytes encodes differently, %v", size, err)
		}
		if size > 10_000 && releases != 0 {
			t.Error("OnRelease was called before the buffer was freed")
		}
		got.Free()
		if releases != 1 {
			t.Errorf("OnRelease was called %d times for %d bytes", releases, size)
		}
	}
}
