package peerwire

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/transport/wire"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Size returns the encoded size of m in bytes, like proto.Size.
func Size(m proto.Message) int {
	var w wire.Writer
	encode(&w, m)
	return -w.Pos()
}

// encodeTo writes the encoding of m to b, whose length must be Size(m). The message must not be
// modified between the two calls.
func encodeTo(b []byte, m proto.Message) error {
	if len(b) == 0 {
		return nil
	}
	w := wire.NewWriter(b)
	encode(&w, m)
	return w.Err()
}

// encodeParts returns the encoding of m as a list of slices to be sent in order. A large item state
// is not copied, but becomes one of the slices. The caller must not modify such states while the
// slices are in use.
func encodeParts(m proto.Message) ([][]byte, error) {
	return wire.EncodeParts(func(w *wire.Writer) { encode(w, m) })
}

func encode(w *wire.Writer, m proto.Message) {
	switch m := m.(type) {
	case *peerpb.Frame:
		encodeFrame(w, m)
	case *peerpb.PeerRequest:
		encodePeerRequest(w, m)
	case *peerpb.PeerReply:
		encodePeerReply(w, m)
	default:
		w.EncodeSlowPath(m)
	}
}

func encodeFrame(w *wire.Writer, m *peerpb.Frame) {
	if m == nil || m.Hello != nil || len(m.Fragment) > 0 || len(m.LastFragment) > 0 || m.Received != 0 {
		w.EncodeSlowPath(m)
		return
	}
	w.PrependRaw(m.Unknown())
	w.Fixed64Field(5, m.Acknowledged)
	for _, reply := range slices.Backward(m.Replies) {
		end := w.Pos()
		encodePeerReply(w, reply)
		w.PrependHeader(4, end)
	}
	for _, request := range slices.Backward(m.Requests) {
		end := w.Pos()
		encodePeerRequest(w, request)
		w.PrependHeader(3, end)
	}
	w.Fixed64Field(2, m.Hlc)
}

func encodePeerRequest(w *wire.Writer, m *peerpb.PeerRequest) {
	write, read, vote, handoff := m.GetWrite(), m.GetRead(), m.GetVote(), m.GetHandoff()
	if write == nil && read == nil && vote == nil && handoff == nil {
		w.EncodeSlowPath(m)
		return
	}
	w.PrependRaw(m.Unknown())
	end := w.Pos()
	switch {
	case vote != nil:
		encodeVote(w, vote)
	case handoff != nil:
		encodeHandoff(w, handoff)
	case write != nil:
		w.PrependRaw(write.Unknown())
		w.BytesField(11, write.TouchId)
		w.Fixed64Field(10, write.CoordinatorProcess)
		w.BytesField(9, write.Predecessor)
		w.VarintField(8, uint64(write.Relays))
		w.Fixed64Field(7, write.Fresh)
		w.VarintField(6, uint64(write.N))
		w.BytesField(5, write.HintFor)
		w.VarintField(4, uint64(write.Durability))
		w.VarintField(3, uint64(write.Conflict))
		w.BytesField(2, write.State)
		encodeItemAddress(w, write.Item)
		w.PrependHeader(10, end)
	default:
		w.PrependRaw(read.Unknown())
		w.BoolField(13, read.LookupTouch)
		w.BoolField(12, read.SkipMark)
		w.BoolField(11, read.ExactEpoch)
		w.VarintField(10, read.MaxStalenessMs)
		w.VarintField(9, uint64(read.Conflict))
		w.BoolField(8, read.DeclaredRetry)
		w.BytesField(7, read.LookupId)
		w.BoolField(6, read.WantsLeafHash)
		w.VarintField(5, read.MostBytes)
		w.BoolField(4, read.Rebuilding)
		w.VarintField(3, uint64(read.N))
		w.BoolField(2, read.DigestOnly)
		encodeItemAddress(w, read.Item)
		w.PrependHeader(11, end)
	}
	w.BoolField(5, m.Background)
	w.Fixed64Field(4, m.Ticket)
	w.VarintField(3, m.Epoch)
	w.VarintField(2, m.TimeoutUs)
	w.VarintField(1, m.Id)
}

func encodeItemAddress(w *wire.Writer, m *pb.ItemAddress) {
	if m == nil {
		return
	}
	end := w.Pos()
	w.PrependRaw(m.Unknown())
	w.BytesField(3, m.SortKey)
	w.BytesField(2, m.PartitionKey)
	w.Fixed64Field(1, m.BucketId)
	w.PrependHeader(1, end)
}

func encodePeerReply(w *wire.Writer, m *peerpb.PeerReply) {
	write, read, vote, compared := m.GetWrite(), m.GetRead(), m.GetVote(), m.GetCompareItems()
	if m.GetError() != nil || len(write.GetMissingMarks()) > 0 ||
		write == nil && read == nil && vote == nil && compared == nil {
		w.EncodeSlowPath(m)
		return
	}
	w.PrependRaw(m.Unknown())
	end := w.Pos()
	switch {
	case vote != nil:
		encodeVoteReply(w, vote)
	case compared != nil:
		encodeCompareItemsReply(w, compared)
	case write != nil:
		w.PrependRaw(write.Unknown())
		w.BoolField(2, write.Confirmed)
		w.PrependHeader(10, end)
	default:
		w.PrependRaw(read.Unknown())
		w.BoolField(7, read.AwaitsHints)
		w.VarintField(6, read.StalenessMs)
		w.VarintField(5, uint64(read.Lookup))
		w.BytesField(4, read.LeafHash)
		w.BoolField(3, read.Incomplete)
		w.BytesField(2, read.Digest)
		if read.State != nil {
			w.BytesFieldEvenIfEmpty(1, read.State)
		}
		w.PrependHeader(11, end)
	}
	w.VarintField(1, m.Id)
}
