package wire

import (
	"slices"

	"google.golang.org/protobuf/proto"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Size returns the encoded size of m in bytes, like proto.Size.
func Size(m proto.Message) int {
	var w writer
	w.encode(m)
	return -w.pos
}

// Encode writes the encoding of m to b, whose length must be Size(m). The message must not be
// modified between the two calls.
func Encode(b []byte, m proto.Message) error {
	if len(b) == 0 {
		return nil
	}
	w := writer{b: b, pos: len(b)}
	w.encode(m)
	return w.err
}

// EncodeParts returns the encoding of m as a list of slices to be sent in order. A large item state
// is not copied, but becomes one of the slices. The caller must not modify such states while the
// slices are in use.
func EncodeParts(m proto.Message) ([][]byte, error) {
	sizer := writer{borrowLargeFields: true}
	sizer.encode(m)
	w := writer{
		b: make([]byte, sizer.borrowedBytes-sizer.pos), pos: -sizer.pos,
		borrowLargeFields: true, borrowedBytes: -sizer.borrowedBytes,
	}
	w.encode(m)
	parts := append(w.parts, w.b)
	slices.Reverse(parts)
	return parts, w.err
}

func (w *writer) encode(m proto.Message) {
	switch m := m.(type) {
	case *pb.Frame:
		w.encodeFrame(m)
	case *pb.PeerRequest:
		w.encodePeerRequest(m)
	case *pb.PeerReply:
		w.encodePeerReply(m)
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
		w.encodeSlowPath(m)
	}
}

func (w *writer) encodeGetRequest(m *pb.GetRequest) {
	if m == nil {
		return
	}
	w.prependRaw(m.Unknown())
	writeNested(w, 3, m.Options)
	w.encodeItemKey(m.Key)
	w.stringField(1, m.Bucket)
}

func (w *writer) encodePutRequest(m *pb.PutRequest) {
	if m == nil {
		return
	}
	w.prependRaw(m.Unknown())
	w.varintField(8, uint64(m.Attempt))
	writeNested(w, 7, m.Ttl)
	writeNested(w, 6, m.Options)
	w.bytesField(5, m.RequestId)
	w.bytesField(4, m.Context)
	w.bytesField(3, m.Value)
	w.encodeItemKey(m.Key)
	w.stringField(1, m.Bucket)
}

// encodeDirectRead encodes the request that a client sends to one owner in a client-coordinated
// read.
func (w *writer) encodeDirectRead(m *pb.OwnRequest) {
	if m == nil {
		return
	}
	w.prependRaw(m.Unknown())
	w.boolField(10, m.WantsLeafHash)
	w.varintField(9, uint64(m.Owners))
	w.fixed64Field(8, m.BucketId)
	w.varintField(7, uint64(m.Column))
	w.varintField(6, m.Epoch)
	w.bytesField(5, m.NodeId)
	w.boolField(4, m.DigestOnly)
	writeNested(w, 3, m.R)
	w.encodeItemKey(m.Key)
	w.stringField(1, m.Bucket)
}

func (w *writer) encodeItemKey(m *pb.ItemKey) {
	if m == nil {
		return
	}
	end := w.pos
	w.prependRaw(m.Unknown())
	w.bytesField(2, m.SortKey)
	w.bytesField(1, m.PartitionKey)
	w.prependHeader(2, end)
}

func (w *writer) encodeFrame(m *pb.Frame) {
	if m == nil || m.Hello != nil || len(m.Fragment) > 0 || len(m.LastFragment) > 0 || m.Received != 0 {
		w.encodeSlowPath(m)
		return
	}
	w.prependRaw(m.Unknown())
	w.fixed64Field(5, m.Acknowledged)
	for _, reply := range slices.Backward(m.Replies) {
		end := w.pos
		w.encodePeerReply(reply)
		w.prependHeader(4, end)
	}
	for _, request := range slices.Backward(m.Requests) {
		end := w.pos
		w.encodePeerRequest(request)
		w.prependHeader(3, end)
	}
	w.fixed64Field(2, m.Hlc)
}

func (w *writer) encodePeerRequest(m *pb.PeerRequest) {
	write, read, vote, handoff := m.GetWrite(), m.GetRead(), m.GetVote(), m.GetHandoff()
	if write == nil && read == nil && vote == nil && handoff == nil {
		w.encodeSlowPath(m)
		return
	}
	w.prependRaw(m.Unknown())
	end := w.pos
	switch {
	case vote != nil:
		w.encodeVote(vote)
	case handoff != nil:
		w.encodeHandoff(handoff)
	case write != nil:
		w.prependRaw(write.Unknown())
		w.fixed64Field(10, write.CoordinatorProcess)
		w.bytesField(9, write.Predecessor)
		w.varintField(8, uint64(write.Relays))
		w.fixed64Field(7, write.Fresh)
		w.varintField(6, uint64(write.N))
		w.bytesField(5, write.HintFor)
		w.varintField(4, uint64(write.Durability))
		w.varintField(3, uint64(write.Conflict))
		w.bytesField(2, write.State)
		w.encodeItemAddress(write.Item)
		w.prependHeader(10, end)
	default:
		w.prependRaw(read.Unknown())
		w.boolField(11, read.ExactEpoch)
		w.varintField(10, read.MaxStalenessMs)
		w.varintField(9, uint64(read.Conflict))
		w.boolField(8, read.DeclaredRetry)
		w.bytesField(7, read.LookupId)
		w.boolField(6, read.WantsLeafHash)
		w.varintField(5, read.MostBytes)
		w.boolField(4, read.Rebuilding)
		w.varintField(3, uint64(read.N))
		w.boolField(2, read.DigestOnly)
		w.encodeItemAddress(read.Item)
		w.prependHeader(11, end)
	}
	w.boolField(5, m.Background)
	w.fixed64Field(4, m.Ticket)
	w.varintField(3, m.Epoch)
	w.varintField(2, m.TimeoutUs)
	w.varintField(1, m.Id)
}

func (w *writer) encodeItemAddress(m *pb.ItemAddress) {
	if m == nil {
		return
	}
	end := w.pos
	w.prependRaw(m.Unknown())
	w.bytesField(3, m.SortKey)
	w.bytesField(2, m.PartitionKey)
	w.fixed64Field(1, m.BucketId)
	w.prependHeader(1, end)
}

func (w *writer) encodePeerReply(m *pb.PeerReply) {
	write, read, vote, compared := m.GetWrite(), m.GetRead(), m.GetVote(), m.GetCompareItems()
	if m.GetError() != nil || len(write.GetMissingMarks()) > 0 ||
		write == nil && read == nil && vote == nil && compared == nil {
		w.encodeSlowPath(m)
		return
	}
	w.prependRaw(m.Unknown())
	end := w.pos
	switch {
	case vote != nil:
		w.encodeVoteReply(vote)
	case compared != nil:
		w.encodeCompareItemsReply(compared)
	case write != nil:
		w.prependRaw(write.Unknown())
		w.prependHeader(10, end)
	default:
		w.prependRaw(read.Unknown())
		w.varintField(6, read.StalenessMs)
		w.varintField(5, uint64(read.Lookup))
		w.bytesField(4, read.LeafHash)
		w.boolField(3, read.Incomplete)
		w.bytesField(2, read.Digest)
		if read.State != nil {
			w.bytesFieldEvenIfEmpty(1, read.State)
		}
		w.prependHeader(11, end)
	}
	w.varintField(1, m.Id)
}

func (w *writer) encodeSessionReplies(m *pb.SessionReplies) {
	if m == nil {
		return
	}
	w.prependRaw(m.Unknown())
	for _, reply := range slices.Backward(m.Replies) {
		end := w.pos
		w.encodeSessionReply(reply)
		w.prependHeader(1, end)
	}
}

func (w *writer) encodeSessionReply(m *pb.SessionReply) {
	get, put, own := m.GetGet(), m.GetPut(), m.GetOwn()
	if m.GetError() != nil || get == nil && put == nil && own == nil || get.GetExplain() != nil ||
		put.GetExplain() != nil || own.GetItem().GetExplain() != nil {
		w.encodeSlowPath(m)
		return
	}
	w.prependRaw(m.Unknown())
	end := w.pos
	switch {
	case get != nil:
		w.encodeGetResponse(get)
		w.prependHeader(3, end)
	case own != nil:
		w.prependRaw(own.Unknown())
		w.bytesField(4, own.LeafHash)
		if own.Item != nil {
			end := w.pos
			w.encodeGetResponse(own.Item)
			w.prependHeader(3, end)
		}
		w.fixed64Field(2, own.Hlc)
		w.bytesField(1, own.Digest)
		w.prependHeader(6, end)
	default:
		w.prependRaw(put.Unknown())
		w.boolField(8, put.OnlyVersion)
		w.varintField(7, uint64(put.ExpiresAtMs))
		w.boolField(6, put.Repeated)
		w.varintField(5, uint64(put.Versions))
		w.varintField(4, uint64(put.Fallbacks))
		w.varintField(3, uint64(put.Acknowledged))
		w.bytesField(2, put.Context)
		w.encodeDot(put.Dot)
		w.prependHeader(4, end)
	}
	w.varintField(1, m.Id)
}

func (w *writer) encodeGetResponse(m *pb.GetResponse) {
	w.prependRaw(m.Unknown())
	w.varintField(4, uint64(m.Fallbacks))
	w.varintField(3, uint64(m.Answered))
	w.bytesField(2, m.Context)
	for _, v := range slices.Backward(m.Versions) {
		w.encodeVersion(v)
	}
}

func (w *writer) encodeVersion(m *pb.Version) {
	end := w.pos
	if m != nil {
		w.prependRaw(m.Unknown())
		w.varintField(6, uint64(m.TouchedMs))
		w.varintField(5, uint64(m.ExpiresAtMs))
		w.bytesField(4, m.RequestId)
		w.boolField(3, m.Tombstone)
		w.bytesField(2, m.Value)
		w.encodeDot(m.Dot)
	}
	w.prependHeader(1, end)
}

func (w *writer) encodeDot(m *pb.Dot) {
	if m == nil {
		return
	}
	end := w.pos
	w.prependRaw(m.Unknown())
	w.fixed64Field(2, m.Hlc)
	w.fixed64Field(1, m.Actor)
	w.prependHeader(1, end)
}
