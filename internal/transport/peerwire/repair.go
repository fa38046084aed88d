package peerwire

import (
	"slices"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/transport/wire"
)

// The messages of handoff and anti-entropy are not frequent, but they can carry a whole item. Their encoders
// exist so that encodeParts need not copy it.

var (
	handoffTag      = protowire.AppendTag(nil, 19, protowire.BytesType)
	compareItemsTag = protowire.AppendTag(nil, 22, protowire.BytesType)
)

func encodeHandoff(w *wire.Writer, m *peerpb.Handoff) {
	end := w.Pos()
	w.PrependRaw(m.ProtoReflect().GetUnknown())
	w.VarintField(4, uint64(m.N))
	w.VarintField(3, uint64(m.Conflict))
	w.BytesField(2, m.State)
	encodeItemAddress(w, m.Item)
	w.PrependLongHeader(handoffTag, end)
}

func encodeCompareItemsReply(w *wire.Writer, m *peerpb.CompareItemsReply) {
	end := w.Pos()
	w.PrependRaw(m.ProtoReflect().GetUnknown())
	w.VarintField(8, m.BytesRead)
	w.BoolField(7, m.Slow)
	w.BoolField(6, m.Damaged)
	w.Fixed64Field(5, m.PurgeLevel)
	w.Fixed64Field(4, m.Floor)
	if m.Through != nil {
		w.BytesFieldEvenIfEmpty(3, m.Through)
	}
	if end := w.Pos(); len(m.Lacks) > 0 {
		for _, hash := range slices.Backward(m.Lacks) {
			w.Fixed64(hash)
		}
		w.PrependHeader(2, end)
	}
	for _, item := range slices.Backward(m.Items) {
		end := w.Pos()
		if item != nil {
			w.PrependRaw(item.ProtoReflect().GetUnknown())
			w.BytesField(2, item.State)
			w.BytesField(1, item.Key)
		}
		w.PrependHeader(1, end)
	}
	w.PrependLongHeader(compareItemsTag, end)
}
