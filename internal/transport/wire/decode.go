package wire

import (
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/encoding/protolimit"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Unmarshal is equivalent to protolimit.Unmarshal. The fields of one request or reply share memory, but
// different requests and replies never do, so retaining a key or value keeps only that one request
// or reply in memory. The exception is a request or reply above MaxCopiedBytes, which may alias b.
// The caller must therefore not reuse b if it is longer than MaxCopiedBytes.
func Unmarshal(b []byte, m proto.Message) error { return UnmarshalWithLoans(b, m, nil) }

// UnmarshalWithLoans is like Unmarshal, but may decode requests into pooled buffers, which it adds to loans.
func UnmarshalWithLoans(b []byte, m proto.Message, loans *Loans) error {
	if err := protolimit.Check(b, m); err != nil {
		return err
	}
	proto.Reset(m)
	r := reader{unread: b}
	switch m := m.(type) {
	case *pb.Frame:
		r.fixed64Field(2, &m.Hlc)
		m.Requests = decodeRepeated(&r, 3, func(b []byte) *pb.PeerRequest { return decodeRequest(b, loans) })
		m.Replies = decodeRepeated(&r, 4, decodeReply)
		r.fixed64Field(5, &m.Acknowledged)
	case *pb.SessionRequests:
		m.Requests = decodeRepeated(&r, 1, decodeSessionRequest)
	case *pb.SessionReplies:
		m.Replies = decodeRepeated(&r, 1, decodeSessionReply)
	}
	if r.fullyConsumed() {
		return nil
	}
	return proto.Unmarshal(b, m)
}

// decodeRepeated decodes a repeated message field. It tries fastPath on each element and falls back
// to proto.Unmarshal if that returns nil.
func decodeRepeated[M any, P interface {
	*M
	proto.Message
}](r *reader, num byte, fastPath func([]byte) P) (msgs []P) {
	for r.consumeTag(num, wireBytes) {
		b := r.readBytes()
		m := fastPath(b)
		if m == nil {
			m = new(M)
			r.failUnless(proto.Unmarshal(b, m) == nil)
		}
		msgs = append(msgs, m)
	}
	return msgs
}

// decodeRequest decodes a PeerRequest, or returns nil if the caller must fall back to
// proto.Unmarshal. decodeReply, decodeSessionRequest and decodeSessionReply follow the same
// convention. Each request gets two allocations of its own, one for its message structs and one for
// a copy of its bytes, so that retaining a key does not keep the whole frame in memory.
func decodeRequest(b []byte, loans *Loans) (m *pb.PeerRequest) {
	r := reader{unread: b}
	var id, timeout, epoch uint64
	readVarintField(&r, 1, &id)
	readVarintField(&r, 2, &timeout)
	readVarintField(&r, 3, &epoch)
	var background bool
	r.boolField(5, &background)
	switch {
	case r.consumeTag(10, wireBytes):
		var alloc struct {
			m     pb.PeerRequest
			body  pb.PeerRequest_Write
			write pb.WriteState
			item  pb.ItemAddress
		}
		in, w := r.readNestedCopy(), &alloc.write
		w.Item = decodeItemAddress(&in, &alloc.item)
		in.bytesField(2, &w.State)
		readVarintField(&in, 3, &w.Conflict)
		readVarintField(&in, 4, &w.Durability)
		in.bytesField(5, &w.HintFor)
		readVarintField(&in, 6, &w.N)
		in.fixed64Field(7, &w.Fresh)
		readVarintField(&in, 8, &w.Relays)
		in.bytesField(9, &w.Predecessor)
		in.fixed64Field(10, &w.CoordinatorProcess)
		r.endNested(&in)
		m, alloc.m.Body, alloc.body.Write = &alloc.m, &alloc.body, w
	case r.consumeTag(11, wireBytes):
		var alloc struct {
			m    pb.PeerRequest
			body pb.PeerRequest_Read
			read pb.ReadState
			item pb.ItemAddress
		}
		in, read := r.readNestedCopy(), &alloc.read
		read.Item = decodeItemAddress(&in, &alloc.item)
		in.boolField(2, &read.DigestOnly)
		readVarintField(&in, 3, &read.N)
		in.boolField(4, &read.Rebuilding)
		readVarintField(&in, 5, &read.MostBytes)
		in.boolField(6, &read.WantsLeafHash)
		in.bytesField(7, &read.LookupId)
		in.boolField(8, &read.DeclaredRetry)
		readVarintField(&in, 9, &read.Conflict)
		readVarintField(&in, 10, &read.MaxStalenessMs)
		in.boolField(11, &read.ExactEpoch)
		r.endNested(&in)
		m, alloc.m.Body, alloc.body.Read = &alloc.m, &alloc.body, read
	case r.consumeVoteTag():
		m = decodeVote(&r)
	case r.consumeWriteBatchTag():
		m = decodeWriteBatch(&r, loans)
	}
	if m == nil || !r.fullyConsumed() {
		return nil
	}
	m.Id, m.TimeoutUs, m.Epoch, m.Background = id, timeout, epoch, background
	return m
}

// decodeItemAddress decodes field 1 into m and returns m, or nil if the field is absent.
func decodeItemAddress(r *reader, m *pb.ItemAddress) *pb.ItemAddress {
	if !r.consumeTag(1, wireBytes) {
		return nil
	}
	in := reader{unread: r.readBytes()}
	in.fixed64Field(1, &m.BucketId)
	in.bytesField(2, &m.PartitionKey)
	in.bytesField(3, &m.SortKey)
	r.endNested(&in)
	return m
}

func decodeReply(b []byte) (m *pb.PeerReply) {
	r := reader{unread: b}
	var id uint64
	readVarintField(&r, 1, &id)
	switch {
	case r.consumeTag(10, wireBytes):
		var alloc struct {
			m     pb.PeerReply
			body  pb.PeerReply_Write
			write pb.WriteStateReply
		}
		r.failUnless(len(r.readBytes()) == 0)
		m, alloc.m.Body, alloc.body.Write = &alloc.m, &alloc.body, &alloc.write
	case r.consumeTag(11, wireBytes):
		var alloc struct {
			m    pb.PeerReply
			body pb.PeerReply_Read
			read pb.ReadStateReply
		}
		in := r.readNestedCopy()
		if in.consumeTag(1, wireBytes) {
			alloc.read.State = in.readBytes() // an empty state differs from an absent one
		}
		in.bytesField(2, &alloc.read.Digest)
		in.boolField(3, &alloc.read.Incomplete)
		in.bytesField(4, &alloc.read.LeafHash)
		readVarintField(&in, 5, &alloc.read.Lookup)
		readVarintField(&in, 6, &alloc.read.StalenessMs)
		r.endNested(&in)
		m, alloc.m.Body, alloc.body.Read = &alloc.m, &alloc.body, &alloc.read
	case r.consumeVoteTag():
		m = decodeVoteReply(&r)
	}
	if m == nil || !r.fullyConsumed() {
		return nil
	}
	m.Id = id
	return m
}
