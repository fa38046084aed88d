package wire

import (
	"slices"

	"google.golang.org/protobuf/proto"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Size returns the encoded size of m in bytes, like proto.Size.
func Size(m proto.Message) int {
	var w Writer
	w.encode(m)
	return -w.pos
}

// Encode writes the encoding of m to b, whose length must be Size(m). The message must not be
// modified between the two calls.
func Encode(b []byte, m proto.Message) error {
	if len(b) == 0 {
		return nil
	}
	w := NewWriter(b)
	w.encode(m)
	return w.err
}

func (w *Writer) encode(m proto.Message) {
	switch m := m.(type) {
	case *pb.SessionReplies:
		w.encodeSessionReplies(m)
	case *pb.SessionReply:
		w.encodeSessionReply(m)
	case *pb.GetRequest:
		w.encodeGetRequest(m)
	case *pb.PutRequest:
		w.encodePutRequest(m)
	case *pb.OwnRequest:
		w.encodeDirectRead(m)
	default:
		w.EncodeSlowPath(m)
	}
}

func (w *Writer) encodeGetRequest(m *pb.GetRequest) {
	if m == nil {
		return
	}
	w.PrependRaw(m.Unknown())
	writeNested(w, 3, m.Options)
	w.encodeItemKey(m.Key)
	w.StringField(1, m.Bucket)
}

func (w *Writer) encodePutRequest(m *pb.PutRequest) {
	if m == nil {
		return
	}
	w.PrependRaw(m.Unknown())
	w.VarintField(8, uint64(m.Attempt))
	writeNested(w, 7, m.Ttl)
	writeNested(w, 6, m.Options)
	w.BytesField(5, m.RequestId)
	w.BytesField(4, m.Context)
	w.BytesField(3, m.Value)
	w.encodeItemKey(m.Key)
	w.StringField(1, m.Bucket)
}

// encodeDirectRead encodes the request that a client sends to one owner in a client-coordinated
// read.
func (w *Writer) encodeDirectRead(m *pb.OwnRequest) {
	if m == nil {
		return
	}
	w.PrependRaw(m.Unknown())
	w.BoolField(10, m.WantsLeafHash)
	w.VarintField(9, uint64(m.Owners))
	w.Fixed64Field(8, m.BucketId)
	w.VarintField(7, uint64(m.Column))
	w.VarintField(6, m.Epoch)
	w.BytesField(5, m.NodeId)
	w.BoolField(4, m.DigestOnly)
	writeNested(w, 3, m.R)
	w.encodeItemKey(m.Key)
	w.StringField(1, m.Bucket)
}

func (w *Writer) encodeItemKey(m *pb.ItemKey) {
	if m == nil {
		return
	}
	end := w.pos
	w.PrependRaw(m.Unknown())
	w.BytesField(2, m.SortKey)
	w.BytesField(1, m.PartitionKey)
	w.PrependHeader(2, end)
}

func (w *Writer) encodeSessionReplies(m *pb.SessionReplies) {
	if m == nil {
		return
	}
	w.PrependRaw(m.Unknown())
	for _, reply := range slices.Backward(m.Replies) {
		end := w.pos
		w.encodeSessionReply(reply)
		w.PrependHeader(1, end)
	}
}

func (w *Writer) encodeSessionReply(m *pb.SessionReply) {
	get, put, own := m.GetGet(), m.GetPut(), m.GetOwn()
	if m.GetError() != nil || get == nil && put == nil && own == nil || get.GetExplain() != nil ||
		put.GetExplain() != nil || own.GetItem().GetExplain() != nil {
		w.EncodeSlowPath(m)
		return
	}
	w.PrependRaw(m.Unknown())
	end := w.pos
	switch {
	case get != nil:
		w.encodeGetResponse(get)
		w.PrependHeader(3, end)
	case own != nil:
		w.PrependRaw(own.Unknown())
		w.BytesField(4, own.LeafHash)
		if own.Item != nil {
			end := w.pos
			w.encodeGetResponse(own.Item)
			w.PrependHeader(3, end)
		}
		w.Fixed64Field(2, own.Hlc)
		w.BytesField(1, own.Digest)
		w.PrependHeader(6, end)
	default:
		w.PrependRaw(put.Unknown())
		w.encodeSettle(put.Settle)
		w.BoolField(8, put.OnlyVersion)
		w.VarintField(7, uint64(put.ExpiresAtMs))
		w.BoolField(6, put.Repeated)
		w.VarintField(5, uint64(put.Versions))
		w.VarintField(4, uint64(put.Fallbacks))
		w.VarintField(3, uint64(put.Acknowledged))
		w.BytesField(2, put.Context)
		w.encodeDot(put.Dot)
		w.PrependHeader(4, end)
	}
	w.VarintField(1, m.Id)
}

func (w *Writer) encodeGetResponse(m *pb.GetResponse) {
	w.PrependRaw(m.Unknown())
	w.BoolField(5, m.Stale)
	w.VarintField(4, uint64(m.Fallbacks))
	w.VarintField(3, uint64(m.Answered))
	w.BytesField(2, m.Context)
	for _, v := range slices.Backward(m.Versions) {
		w.encodeVersion(v)
	}
}

func (w *Writer) encodeVersion(m *pb.Version) {
	end := w.pos
	if m != nil {
		w.PrependRaw(m.Unknown())
		w.VarintField(6, uint64(m.TouchedMs))
		w.VarintField(5, uint64(m.ExpiresAtMs))
		w.BytesField(4, m.RequestId)
		w.BoolField(3, m.Tombstone)
		w.BytesField(2, m.Value)
		w.encodeDot(m.Dot)
	}
	w.PrependHeader(1, end)
}

func (w *Writer) encodeDot(m *pb.Dot) {
	if m == nil {
		return
	}
	end := w.pos
	w.PrependRaw(m.Unknown())
	w.Fixed64Field(2, m.Hlc)
	w.Fixed64Field(1, m.Actor)
	w.PrependHeader(1, end)
}

func (w *Writer) encodeSettle(m *pb.Settle) {
	if m == nil {
		return
	}
	end := w.pos
	w.PrependRaw(m.Unknown())
	w.VarintField(2, uint64(m.ClockOffsetMs))
	w.VarintField(1, uint64(m.TimeMs))
	w.PrependHeader(9, end)
}
