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
func Unmarshal(b []byte, m proto.Message) error {
	if err := protolimit.Check(b, m); err != nil {
		return err
	}
	proto.Reset(m)
	r := NewReader(b)
	switch m := m.(type) {
	case *pb.SessionRequests:
		m.Requests = DecodeRepeated(&r, 1, decodeSessionRequest)
	case *pb.SessionReplies:
		m.Replies = DecodeRepeated(&r, 1, decodeSessionReply)
	}
	if r.FullyConsumed() {
		return nil
	}
	return proto.Unmarshal(b, m)
}

// decodeSessionRequest decodes a get, a put or a client-coordinated read (pb.OwnRequest) from a
// KV.Session stream. It returns nil if the caller must fall back to proto.Unmarshal.
// Each request gets two allocations of its own, one for its message structs and one for a copy of
// its bytes, so that retaining a key does not keep the whole frame in memory.
func decodeSessionRequest(b []byte) (m *pb.SessionRequest) {
	r := NewReader(b)
	var id, timeout uint64
	ReadVarintField(&r, 1, &id)
	ReadVarintField(&r, 2, &timeout)
	switch {
	case r.ConsumeBytesTag(3):
		var alloc struct {
			m       pb.SessionRequest
			body    pb.SessionRequest_Get
			get     pb.GetRequest
			key     pb.ItemKey
			options pb.ReadOptions
		}
		in, get := r.ReadNestedCopy(), &alloc.get
		in.StringField(1, &get.Bucket)
		get.Key = decodeKey(&in, &alloc.key)
		get.Options = decodeSlowPath(&in, 3, &alloc.options) // usually empty, so it needs no fast path
		r.EndNested(&in)
		m, alloc.m.Body, alloc.body.Get = &alloc.m, &alloc.body, get
	case r.ConsumeBytesTag(4):
		var alloc struct {
			m       pb.SessionRequest
			body    pb.SessionRequest_Put
			put     pb.PutRequest
			key     pb.ItemKey
			options pb.WriteOptions
			ttl     pb.TimeToLive
		}
		in, put := r.ReadNestedCopy(), &alloc.put
		in.StringField(1, &put.Bucket)
		put.Key = decodeKey(&in, &alloc.key)
		in.BytesField(3, &put.Value)
		in.BytesField(4, &put.Context)
		in.BytesField(5, &put.RequestId)
		put.Options = decodeSlowPath(&in, 6, &alloc.options)
		put.Ttl = decodeSlowPath(&in, 7, &alloc.ttl)
		ReadVarintField(&in, 8, &put.Attempt)
		r.EndNested(&in)
		m, alloc.m.Body, alloc.body.Put = &alloc.m, &alloc.body, put
	case r.ConsumeBytesTag(6):
		var alloc struct {
			m    pb.SessionRequest
			body pb.SessionRequest_Own
			own  pb.OwnRequest // a client-coordinated read
			key  pb.ItemKey
			r    consistencyFields
		}
		in, own := r.ReadNestedCopy(), &alloc.own
		in.StringField(1, &own.Bucket)
		own.Key = decodeKey(&in, &alloc.key)
		own.R = decodeConsistency(&in, 3, &alloc.r)
		in.BoolField(4, &own.DigestOnly)
		in.BytesField(5, &own.NodeId)
		ReadVarintField(&in, 6, &own.Epoch)
		ReadVarintField(&in, 7, &own.Column)
		in.Fixed64Field(8, &own.BucketId)
		ReadVarintField(&in, 9, &own.Owners)
		in.BoolField(10, &own.WantsLeafHash)
		r.EndNested(&in)
		m, alloc.m.Body, alloc.body.Own = &alloc.m, &alloc.body, own
	}
	if m == nil {
		return nil
	}
	if r.StringField(7, &m.Traceparent); !r.FullyConsumed() {
		return nil
	}
	m.Id, m.TimeoutUs = id, timeout
	return m
}

// consistencyFields holds a Consistency and the variants of its oneof, so that they share an allocation.
type consistencyFields struct {
	m        pb.Consistency
	level    pb.Consistency_Level
	replicas pb.Consistency_Replicas
}

func decodeConsistency(r *Reader, num byte, into *consistencyFields) *pb.Consistency {
	if !r.ConsumeBytesTag(num) {
		return nil
	}
	in := r.ReadNested()
	switch {
	case in.consumeTag(1, wireVarint):
		into.level.Level = pb.Level(in.varint())
		into.m.Kind = &into.level
	case in.consumeTag(2, wireVarint):
		into.replicas.Replicas = uint32(in.varint())
		into.m.Kind = &into.replicas
	}
	r.EndNested(&in)
	return &into.m
}

func decodeKey(r *Reader, m *pb.ItemKey) *pb.ItemKey {
	if !r.ConsumeBytesTag(2) {
		return nil
	}
	in := r.ReadNested()
	in.BytesField(1, &m.PartitionKey)
	in.BytesField(2, &m.SortKey)
	r.EndNested(&in)
	return m
}

// decodeSessionReply decodes the reply to a get, a put or a client-coordinated read (pb.OwnReply).
// It returns nil if the caller must fall back to proto.Unmarshal.
func decodeSessionReply(b []byte) (m *pb.SessionReply) {
	r := NewReader(b)
	var id uint64
	ReadVarintField(&r, 1, &id)
	switch {
	case r.ConsumeBytesTag(3):
		var alloc struct {
			m    pb.SessionReply
			body pb.SessionReply_Get
			get  pb.GetResponse
		}
		in := r.ReadNestedCopy()
		decodeGetResponse(&in, &alloc.get)
		r.EndNested(&in)
		m, alloc.m.Body, alloc.body.Get = &alloc.m, &alloc.body, &alloc.get
	case r.ConsumeBytesTag(4):
		var alloc struct {
			m      pb.SessionReply
			body   pb.SessionReply_Put
			put    pb.PutResponse
			dot    pb.Dot
			settle pb.Settle
		}
		in, put := r.ReadNestedCopy(), &alloc.put
		put.Dot = decodeDot(&in, &alloc.dot)
		in.BytesField(2, &put.Context)
		ReadVarintField(&in, 3, &put.Acknowledged)
		ReadVarintField(&in, 4, &put.Fallbacks)
		ReadVarintField(&in, 5, &put.Versions)
		in.BoolField(6, &put.Repeated)
		ReadVarintField(&in, 7, &put.ExpiresAtMs)
		in.BoolField(8, &put.OnlyVersion)
		put.Settle = decodeSettle(&in, &alloc.settle)
		r.EndNested(&in)
		m, alloc.m.Body, alloc.body.Put = &alloc.m, &alloc.body, put
	case r.ConsumeBytesTag(6):
		var alloc struct {
			m    pb.SessionReply
			body pb.SessionReply_Own
			own  pb.OwnReply // the reply to a client-coordinated read
			item pb.GetResponse
		}
		in, own := r.ReadNestedCopy(), &alloc.own
		in.BytesField(1, &own.Digest)
		in.Fixed64Field(2, &own.Hlc)
		if in.ConsumeBytesTag(3) {
			item := in.ReadNested()
			decodeGetResponse(&item, &alloc.item)
			in.EndNested(&item)
			own.Item = &alloc.item
		}
		in.BytesField(4, &own.LeafHash)
		r.EndNested(&in)
		m, alloc.m.Body, alloc.body.Own = &alloc.m, &alloc.body, own
	}
	if m == nil || !r.FullyConsumed() {
		return nil
	}
	m.Id = id
	return m
}

func decodeGetResponse(r *Reader, m *pb.GetResponse) {
	for r.ConsumeBytesTag(1) {
		m.Versions = append(m.Versions, decodeVersion(r))
	}
	r.BytesField(2, &m.Context)
	ReadVarintField(r, 3, &m.Answered)
	ReadVarintField(r, 4, &m.Fallbacks)
	r.BoolField(5, &m.Stale)
}

func decodeVersion(r *Reader) *pb.Version {
	var alloc struct {
		m   pb.Version
		dot pb.Dot
	}
	in := r.ReadNested()
	alloc.m.Dot = decodeDot(&in, &alloc.dot)
	in.BytesField(2, &alloc.m.Value)
	in.BoolField(3, &alloc.m.Tombstone)
	in.BytesField(4, &alloc.m.RequestId)
	ReadVarintField(&in, 5, &alloc.m.ExpiresAtMs)
	ReadVarintField(&in, 6, &alloc.m.TouchedMs)
	r.EndNested(&in)
	return &alloc.m
}

func decodeDot(r *Reader, m *pb.Dot) *pb.Dot {
	if !r.ConsumeBytesTag(1) {
		return nil
	}
	in := r.ReadNested()
	in.Fixed64Field(1, &m.Actor)
	in.Fixed64Field(2, &m.Hlc)
	r.EndNested(&in)
	return m
}

func decodeSettle(r *Reader, m *pb.Settle) *pb.Settle {
	if !r.ConsumeBytesTag(9) {
		return nil
	}
	in := r.ReadNested()
	ReadVarintField(&in, 1, &m.TimeMs)
	ReadVarintField(&in, 2, &m.ClockOffsetMs)
	r.EndNested(&in)
	return m
}
