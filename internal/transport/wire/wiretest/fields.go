package wiretest

import (
	"fmt"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// CheckEveryField compares the codec with the standard one, in both directions, on messages that
// together set every field that the codec's types can contain.
func (c Codec) CheckEveryField(t *testing.T) {
	for _, kind := range c.Types {
		for _, s := range samples(kind.ProtoReflect(), nil) {
			m := s.message.Interface()
			c.compareEncoders(t, m, false)
			if !proto.Equal(c.compareDecoders(t, kind, marshal(t, m)), m) {
				t.Fatalf("%v did not survive a round trip", m)
			}
		}
	}
}

// FastPath describes which messages of one type a hand-written decoder accepts. A decoder that lacks a
// field still yields the right result, because it falls back to the standard codec, but it is slower.
type FastPath struct {
	// Type is an empty message of the type.
	Type proto.Message
	// Decodes reports whether the decoder accepts an encoded message without falling back.
	Decodes func([]byte) bool
	// Bodies lists the cases of the type's oneof "body" that the decoder accepts, if there is such a oneof.
	Bodies []protoreflect.Name
	// Except lists the fields that make the decoder fall back, as Message.field.
	Except []string
}

// Check checks that the decoder falls back for exactly the messages that p describes.
func (p FastPath) Check(t *testing.T) {
	t.Helper()
	oneof := p.Type.ProtoReflect().Descriptor().Oneofs().ByName("body")
	for _, s := range samples(p.Type.ProtoReflect(), nil) {
		want := !slices.ContainsFunc(s.fields, func(name string) bool { return slices.Contains(p.Except, name) })
		if oneof != nil {
			body := s.message.WhichOneof(oneof)
			want = want && body != nil && slices.Contains(p.Bodies, body.Name())
		}
		if got := p.Decodes(marshal(t, s.message.Interface())); got != want {
			t.Fatalf("a message with %v is decoded by hand: %t, want %t", s.fields, got, want)
		}
	}
}

func marshal(t *testing.T, m proto.Message) []byte {
	t.Helper()
	b, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// sample is a message and the names of the fields that are set in it, at any depth.
type sample struct {
	message protoreflect.Message
	fields  []string
}

// samples returns messages of kind's type. Each field is set alone, with every sample of its own type if
// it is a message, and then beside each other field. enclosing stops the recursion of a type in itself.
//
// A message with all fields would prove little, because one field such as an error sends all of it to
// the standard codec. So does the lack of a body, which is why single fields are not enough either.
func samples(kind protoreflect.Message, enclosing []protoreflect.Descriptor) (all []sample) {
	if slices.Contains(enclosing, protoreflect.Descriptor(kind.Descriptor())) {
		return nil
	}
	enclosing = append(enclosing, kind.Descriptor())
	fields := kind.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		add := func(v protoreflect.Value, others ...string) protoreflect.Message {
			m := kind.New()
			set(m, f, v)
			all = append(all, sample{m, append([]string{fieldName(f)}, others...)})
			return m
		}
		value := sampleValue(kind, f)
		add(value)
		if element(f).Message() != nil {
			for _, nested := range samples(value.Message(), enclosing) {
				add(protoreflect.ValueOfMessage(nested.message), nested.fields...)
			}
		} else if f.HasPresence() || f.IsList() {
			add(newValue(kind, f)) // a zero that must be encoded
		}
		for j := range i {
			if g := fields.Get(j); g.ContainingOneof() == nil || g.ContainingOneof() != f.ContainingOneof() {
				m := add(value, fieldName(g))
				set(m, g, sampleValue(kind, g))
			}
		}
	}
	return all
}

func fieldName(f protoreflect.FieldDescriptor) string {
	return fmt.Sprintf("%s.%s", f.Parent().Name(), f.Name())
}

// element returns the descriptor of f's values.
func element(f protoreflect.FieldDescriptor) protoreflect.FieldDescriptor {
	if f.IsMap() {
		return f.MapValue()
	}
	return f
}

// set sets field f to v. A list gets v twice. A map gets one entry, because the order of more is unspecified.
func set(m protoreflect.Message, f protoreflect.FieldDescriptor, v protoreflect.Value) {
	switch {
	case f.IsMap():
		m.Mutable(f).Map().Set(f.MapKey().Default().MapKey(), v)
	case f.IsList():
		m.Mutable(f).List().Append(v)
		m.Mutable(f).List().Append(v)
	default:
		m.Set(f, v)
	}
}

// newValue returns the zero value, or an empty message, for field f of kind or for one of its elements.
func newValue(kind protoreflect.Message, f protoreflect.FieldDescriptor) protoreflect.Value {
	switch v := kind.NewField(f); {
	case f.IsMap():
		return v.Map().NewValue()
	case f.IsList():
		return v.List().NewElement()
	default:
		return v
	}
}

// sampleValue is like newValue, but a scalar is not zero. A number uses the highest and the lowest bits
// of its type, and depends on the field.
func sampleValue(kind protoreflect.Message, f protoreflect.FieldDescriptor) protoreflect.Value {
	n := int32(f.Number())
	switch v := newValue(kind, f); v.Interface().(type) {
	case bool:
		return protoreflect.ValueOf(true)
	case string:
		return protoreflect.ValueOf(fieldName(f))
	case []byte:
		return protoreflect.ValueOf([]byte(fieldName(f)))
	case protoreflect.EnumNumber:
		return protoreflect.ValueOf(protoreflect.EnumNumber(-n))
	case int32:
		return protoreflect.ValueOf(-n)
	case int64:
		return protoreflect.ValueOf(-1<<63 + int64(n))
	case uint32:
		return protoreflect.ValueOf(uint32(-n))
	case uint64:
		return protoreflect.ValueOf(uint64(-n))
	case float32:
		return protoreflect.ValueOf(float32(n))
	case float64:
		return protoreflect.ValueOf(float64(n))
	default:
		return v
	}
}
