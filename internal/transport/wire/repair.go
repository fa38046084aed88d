package wire

import (
	"slices"

	"google.golang.org/protobuf/encoding/protowire"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// The messages of handoff and anti-entropy are not frequent, but they can carry a whole item. Their encoders
// exist so that EncodeParts need not copy it.

var (
	handoffTag      = protowire.AppendTag(nil, 19, protowire.BytesType)
	compareItemsTag = protowire.AppendTag(nil, 22, protowire.BytesType)
)

func (w *writer) encodeHandoff(m *pb.Handoff) {
	end := w.pos
	w.prependRaw(m.ProtoReflect().GetUnknown())
	w.varintField(4, uint64(m.N))
	w.varintField(3, uint64(m.Conflict))
	w.bytesField(2, m.State)
	w.encodeItemAddress(m.Item)
	w.varint(uint64(end - w.pos))
	w.prependRaw(handoffTag)
}

func (w *writer) encodeCompareItemsReply(m *pb.CompareItemsReply) {
	end := w.pos
	w.prependRaw(m.ProtoReflect().GetUnknown())
	w.varintField(8, m.BytesRead)
	w.boolField(7, m.Slow)
	w.boolField(6, m.Damaged)
	w.fixed64Field(5, m.PurgeLevel)
	w.fixed64Field(4, m.Floor)
	if m.Through != nil {
		w.bytesFieldEvenIfEmpty(3, m.Through)
	}
	if end := w.pos; len(m.Lacks) > 0 {
		for _, hash := range slices.Backward(m.Lacks) {
			w.fixed64(hash)
		}
		w.prependHeader(2, end)
	}
	for _, item := range slices.Backward(m.Items) {
		end := w.pos
		if item != nil {
			w.prependRaw(item.ProtoReflect().GetUnknown())
			w.bytesField(2, item.State)
			w.bytesField(1, item.Key)
		}
		w.prependHeader(1, end)
	}
	w.varint(uint64(end - w.pos))
	w.prependRaw(compareItemsTag)
}
