package metadata

import (
	"bytes"
	"cmp"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/starling-db/starling/internal/peerpb"
)

// encodedBucket caches the encoding of one bucket entry. A cluster can have thousands of buckets
// but changes one at a time, so each version of the cluster metadata reuses the previous version's
// encodings.
type encodedBucket struct {
	name  string
	entry *peerpb.BucketEntry
	raw   []byte // name and entry, encoded as one element of the protobuf map
}

// bucketsFieldNumber is the field number of ClusterDocument.buckets.
const bucketsFieldNumber = 5

// encodeBuckets returns the encoded entries, sorted by name. It reuses the encodings of entries
// that are unchanged from prev, which may be nil.
func encodeBuckets(entries map[string]*peerpb.BucketEntry, prev *Document) ([]encodedBucket, error) {
	if prev == nil {
		prev = &Document{}
	}
	out := make([]encodedBucket, 0, len(entries))
	for _, b := range prev.buckets {
		if e, ok := entries[b.name]; ok && e == b.entry {
			out = append(out, b)
		}
	}
	if len(out) == len(entries) {
		return out, nil
	}
	for name, e := range entries {
		if e != nil && prev.wire.GetBuckets()[name] == e {
			continue
		}
		raw, err := marshalDeterministic(e)
		if err != nil {
			return nil, err
		}
		out = append(out, encodedBucket{name, e, appendBucket(nil, name, raw)})
	}
	slices.SortFunc(out, func(a, b encodedBucket) int { return cmp.Compare(a.name, b.name) })
	return out, nil
}

// bucketBytes returns the total encoded size of the bucket entries.
func (d *Document) bucketBytes() (n int) {
	for _, b := range d.buckets {
		n += len(b.raw)
	}
	return n
}

// appendBucket appends one element of the buckets field in protobuf's map encoding, which is a
// nested message with a key and a value.
func appendBucket(b []byte, name string, entry []byte) []byte {
	size := protowire.SizeTag(1) + protowire.SizeBytes(len(name)) +
		protowire.SizeTag(2) + protowire.SizeBytes(len(entry))
	b = protowire.AppendTag(b, bucketsFieldNumber, protowire.BytesType)
	b = protowire.AppendVarint(b, uint64(size))
	b = protowire.AppendTag(b, 1, protowire.BytesType)
	b = protowire.AppendString(b, name)
	b = protowire.AppendTag(b, 2, protowire.BytesType)
	return protowire.AppendBytes(b, entry)
}

// encode returns the deterministic encoding of d, using the already encoded bucket entries.
func encode(d *peerpb.ClusterDocument, buckets []encodedBucket) ([]byte, error) {
	headFields := &peerpb.ClusterDocument{
		Name: d.GetName(), ClusterId: d.GetClusterId(), Incarnation: d.GetIncarnation(), Epochs: d.GetEpochs(),
	}
	tailFields := shallowCopy(d)
	tailFields.Name, tailFields.ClusterId, tailFields.Incarnation, tailFields.Epochs, tailFields.Buckets =
		"", nil, 0, nil, nil
	head, err := marshalDeterministic(headFields)
	if err != nil {
		return nil, err
	}
	tail, err := marshalDeterministic(tailFields)
	if err != nil {
		return nil, err
	}
	size := len(head) + len(tail)
	for _, b := range buckets {
		size += len(b.raw)
	}
	out := append(make([]byte, 0, size), head...)
	for _, b := range buckets {
		out = append(out, b.raw...)
	}
	return append(out, tail...), nil
}

// marshalDeterministic encodes m so that equal messages yield equal bytes. Another version of the
// protobuf library may yield different bytes. The resulting fingerprint mismatch is harmless and
// only causes an unnecessary exchange of metadata between nodes.
func marshalDeterministic(m proto.Message) ([]byte, error) {
	return proto.MarshalOptions{Deterministic: true}.Marshal(m)
}

// shallowCopy returns a copy of d that shares its maps and preserves unknown fields.
func shallowCopy(d *peerpb.ClusterDocument) *peerpb.ClusterDocument {
	out := new(peerpb.ClusterDocument)
	from, to := d.ProtoReflect(), out.ProtoReflect()
	from.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		to.Set(f, v)
		return true
	})
	to.SetUnknown(from.GetUnknown())
	return out
}

// compareEncodings orders two encodings of the same logical value by length, then by content. The
// longer one wins a merge, so a copy from a node that dropped unknown fields never
// replaces the complete value.
func compareEncodings[B ~[]byte](x, y B) int {
	return cmp.Or(cmp.Compare(len(x), len(y)), bytes.Compare(x, y))
}
