package peerwire

import (
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/encoding/protolimit"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/transport/wire"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Unmarshal is like wire.Unmarshal for a frame between nodes, and has the same rules for reusing b. If
// loans is not nil, it may decode requests into pooled buffers, which it adds to loans.
func Unmarshal(b []byte, m *peerpb.Frame, loans *Loans) error {
	if err := protolimit.Check(b, m); err != nil {
		return err
	}
	if decodeFrame(b, m, loans) {
		return nil
	}
	return proto.Unmarshal(b, m)
}

// decodeFrame decodes b into m, or returns false if the caller must fall back to proto.Unmarshal.
func decodeFrame(b []byte, m *peerpb.Frame, loans *Loans) bool {
	m.Reset()
	r := wire.NewReader(b)
	r.Fixed64Field(2, &m.Hlc)
	m.Requests = wire.DecodeRepeated(&r, 3, func(b []byte) *peerpb.PeerRequest { return decodeRequest(b, loans) })
	m.Replies = wire.DecodeRepeated(&r, 4, decodeReply)
	r.Fixed64Field(5, &m.Acknowledged)
	return r.FullyConsumed()
}

// decodeRequest decodes a PeerRequest, or returns nil if the caller must fall back to
// proto.Unmarshal. decodeReply follows the same convention. Each request gets two allocations of its
// own, one for its message structs and one for a copy of its bytes, so that retaining a key does not
// keep the whole frame in memory.
func decodeRequest(b []byte, loans *Loans) (m *peerpb.PeerRequest) {
	r := wire.NewReader(b)
	var id, timeout, epoch uint64
	wire.ReadVarintField(&r, 1, &id)
	wire.ReadVarintField(&r, 2, &timeout)
	wire.ReadVarintField(&r, 3, &epoch)
	var background bool
	r.BoolField(5, &background)
	switch {
	case r.ConsumeBytesTag(10):
		var alloc struct {
			m     peerpb.PeerRequest
			body  peerpb.PeerRequest_Write
			write peerpb.WriteState
			item  pb.ItemAddress
		}
		in, w := r.ReadNestedCopy(), &alloc.write
		w.Item = decodeItemAddress(&in, &alloc.item)
		in.BytesField(2, &w.State)
		wire.ReadVarintField(&in, 3, &w.Conflict)
		wire.ReadVarintField(&in, 4, &w.Durability)
		in.BytesField(5, &w.HintFor)
		wire.ReadVarintField(&in, 6, &w.N)
		in.Fixed64Field(7, &w.Fresh)
		wire.ReadVarintField(&in, 8, &w.Relays)
		in.BytesField(9, &w.Predecessor)
		in.Fixed64Field(10, &w.CoordinatorProcess)
		in.BytesField(11, &w.TouchId)
		r.EndNested(&in)
		m, alloc.m.Body, alloc.body.Write = &alloc.m, &alloc.body, w
	case r.ConsumeBytesTag(11):
		var alloc struct {
			m    peerpb.PeerRequest
			body peerpb.PeerRequest_Read
			read peerpb.ReadState
			item pb.ItemAddress
		}
		in, read := r.ReadNestedCopy(), &alloc.read
		read.Item = decodeItemAddress(&in, &alloc.item)
		in.BoolField(2, &read.DigestOnly)
		wire.ReadVarintField(&in, 3, &read.N)
		in.BoolField(4, &read.Rebuilding)
		wire.ReadVarintField(&in, 5, &read.MostBytes)
		in.BoolField(6, &read.WantsLeafHash)
		in.BytesField(7, &read.LookupId)
		in.BoolField(8, &read.DeclaredRetry)
		wire.ReadVarintField(&in, 9, &read.Conflict)
		wire.ReadVarintField(&in, 10, &read.MaxStalenessMs)
		in.BoolField(11, &read.ExactEpoch)
		in.BoolField(12, &read.SkipMark)
		in.BoolField(13, &read.LookupTouch)
		r.EndNested(&in)
		m, alloc.m.Body, alloc.body.Read = &alloc.m, &alloc.body, read
	case r.ConsumeLongTag(voteTag):
		m = decodeVote(&r)
	case r.ConsumeLongTag(writeBatchTag):
		m = decodeWriteBatch(&r, loans)
	}
	if m == nil || !r.FullyConsumed() {
		return nil
	}
	m.Id, m.TimeoutUs, m.Epoch, m.Background = id, timeout, epoch, background
	return m
}

// decodeItemAddress decodes field 1 into m and returns m, or nil if the field is absent.
func decodeItemAddress(r *wire.Reader, m *pb.ItemAddress) *pb.ItemAddress {
	if !r.ConsumeBytesTag(1) {
		return nil
	}
	in := r.ReadNested()
	in.Fixed64Field(1, &m.BucketId)
	in.BytesField(2, &m.PartitionKey)
	in.BytesField(3, &m.SortKey)
	r.EndNested(&in)
	return m
}

func decodeReply(b []byte) (m *peerpb.PeerReply) {
	r := wire.NewReader(b)
	var id uint64
	wire.ReadVarintField(&r, 1, &id)
	switch {
	case r.ConsumeBytesTag(10):
		var alloc struct {
			m     peerpb.PeerReply
			body  peerpb.PeerReply_Write
			write peerpb.WriteStateReply
		}
		in := r.ReadNested()
		in.BoolField(2, &alloc.write.Confirmed)
		r.EndNested(&in)
		m, alloc.m.Body, alloc.body.Write = &alloc.m, &alloc.body, &alloc.write
	case r.ConsumeBytesTag(11):
		var alloc struct {
			m    peerpb.PeerReply
			body peerpb.PeerReply_Read
			read peerpb.ReadStateReply
		}
		in := r.ReadNestedCopy()
		if in.ConsumeBytesTag(1) {
			alloc.read.State = in.ReadBytes() // an empty state differs from an absent one
		}
		in.BytesField(2, &alloc.read.Digest)
		in.BoolField(3, &alloc.read.Incomplete)
		in.BytesField(4, &alloc.read.LeafHash)
		wire.ReadVarintField(&in, 5, &alloc.read.Lookup)
		wire.ReadVarintField(&in, 6, &alloc.read.StalenessMs)
		in.BoolField(7, &alloc.read.AwaitsHints)
		r.EndNested(&in)
		m, alloc.m.Body, alloc.body.Read = &alloc.m, &alloc.body, &alloc.read
	case r.ConsumeLongTag(voteTag):
		m = decodeVoteReply(&r)
	}
	if m == nil || !r.FullyConsumed() {
		return nil
	}
	m.Id = id
	return m
}
