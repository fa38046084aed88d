// Package wiretest compares the hand-written codecs in packages wire and peerwire with the standard
// protobuf codec.
package wiretest

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Codec is a hand-written codec under test.
type Codec struct {
	Size      func(proto.Message) int
	Encode    func([]byte, proto.Message) error
	Unmarshal func([]byte, proto.Message) error
	// Types has an empty message of each type to test.
	Types []proto.Message
	// Frames has typical frames by name, which must take the fast path.
	Frames map[string]proto.Message
}

func newEmptyMessage(m proto.Message) proto.Message { return m.ProtoReflect().New().Interface() }

// compareDecoders checks that the custom and standard decoders agree on b as a message of the given
// type. It returns the message, or nil if both reject b.
func (c Codec) compareDecoders(t *testing.T, kind proto.Message, b []byte) proto.Message {
	t.Helper()
	got, want := newEmptyMessage(kind), newEmptyMessage(kind)
	given := bytes.Clone(b)
	err, wantErr := c.Unmarshal(given, got), proto.Unmarshal(b, want)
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

// CheckEncoding checks that the codec encodes m like the standard one. m must not contain maps.
func (c Codec) CheckEncoding(t *testing.T, m proto.Message) {
	t.Helper()
	c.compareEncoders(t, m, false)
}

// compareEncoders checks that the custom and standard encoders produce the same bytes. If maps is
// set, the bytes need only decode to m, because map order is unspecified.
func (c Codec) compareEncoders(t *testing.T, m proto.Message, maps bool) {
	t.Helper()
	want, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	if size := c.Size(m); size != len(want) {
		t.Fatalf("%v has %d bytes, but Size returns %d", m, len(want), size)
	}
	got := make([]byte, len(want))
	if err := c.Encode(got, m); err != nil {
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

// FillRandomFields sets a random subset of a message's fields. If odd is set, it may also add
// unknown fields.
func FillRandomFields(r *rand.Rand, m protoreflect.Message, depth int, odd bool) {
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
				FillRandomFields(r, m.Mutable(f).List().AppendMutable().Message(), depth-1, odd)
			}
		case f.IsList():
			for range r.IntN(4) {
				m.Mutable(f).List().Append(randomScalar(r, f))
			}
		case f.Message() != nil:
			FillRandomFields(r, m.Mutable(f).Message(), depth-1, odd)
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

// CheckRandomMessages checks that random messages encode and decode as with the standard codec, also
// when their fields are reordered, duplicated or truncated.
func (c Codec) CheckRandomMessages(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for i := range 3000 * len(c.Types) {
		kind := c.Types[i%len(c.Types)]
		m := newEmptyMessage(kind)
		FillRandomFields(r, m.ProtoReflect(), 5, i%2 == 0)
		c.compareEncoders(t, m, false)
		b, err := proto.Marshal(m)
		if err != nil {
			t.Fatal(err)
		}
		if !proto.Equal(c.compareDecoders(t, kind, b), m) {
			t.Fatalf("%v did not survive a round trip", m)
		}
		if len(b) > 0 {
			at := r.IntN(len(b))
			c.compareDecoders(t, kind, b[:at])
			c.compareDecoders(t, kind, slices.Concat(b[at:], b[:at]))
			c.compareDecoders(t, kind, slices.Concat(b, b))
			b[at] ^= 1 << r.IntN(8)
			c.compareDecoders(t, kind, b)
		}
	}
}

// CheckAllocations checks that decoding a typical frame takes at most half the allocations of the
// standard codec.
func (c Codec) CheckAllocations(t *testing.T) {
	for name, m := range c.Frames {
		b, err := proto.Marshal(m)
		if err != nil {
			t.Fatal(err)
		}
		got := newEmptyMessage(m)
		allocations := testing.AllocsPerRun(100, func() { _ = c.Unmarshal(b, got) })
		generated := testing.AllocsPerRun(100, func() { _ = proto.Unmarshal(b, got) })
		if allocations > generated/2 {
			t.Errorf("%s: %v allocations, %v by the generated code", name, allocations, generated)
		}
	}
}

// Fuzz compares the custom decoders with the generated code, then compares the encoders on
// the decoded message.
func (c Codec) Fuzz(f *testing.F) {
	r := rand.New(rand.NewPCG(3, 4))
	for i := range 40 {
		m := newEmptyMessage(c.Types[i%len(c.Types)])
		FillRandomFields(r, m.ProtoReflect(), 5, i%8 < 4)
		b, err := proto.Marshal(m)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(byte(i), b)
	}
	for _, m := range c.Frames {
		b, err := proto.Marshal(m)
		if err != nil {
			f.Fatal(err)
		}
		for i := range c.Types {
			f.Add(byte(i), b)
		}
	}
	f.Fuzz(func(t *testing.T, kind byte, b []byte) {
		if m := c.compareDecoders(t, c.Types[int(kind)%len(c.Types)], b); m != nil {
			c.compareEncoders(t, m, true)
		}
	})
}

// Benchmark compares the codec with the standard one on the typical frames.
// With -count, their runs are interleaved.
func (c Codec) Benchmark(b *testing.B) {
	for name, m := range c.Frames {
		data, err := proto.Marshal(m)
		if err != nil {
			b.Fatal(err)
		}
		out := make([]byte, len(data))
		generated := proto.MarshalOptions{UseCachedSize: true}
		variants := []struct {
			name string
			do   func() error
		}{
			{"decode/by hand", func() error { return c.Unmarshal(data, newEmptyMessage(m)) }},
			{"decode/generated", func() error { return proto.Unmarshal(data, newEmptyMessage(m)) }},
			{"encode/by hand", func() error { return c.Encode(out[:c.Size(m)], m) }},
			{"encode/generated", func() error {
				_, err := generated.MarshalAppend(out[:0:proto.Size(m)], m)
				return err
			}},
		}
		for _, variant := range variants {
			b.Run(name+"/"+variant.name, func(b *testing.B) {
				b.ReportAllocs()
				for b.Loop() {
					if err := variant.do(); err != nil {
						b.Fatal(err)
					}
				}
			})
		}
	}
}
