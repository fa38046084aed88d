package wire

import pb "github.com/starling-db/starling/proto/starling/v1"

// decodeSessionRequest decodes a get, a put or a client-coordinated read (pb.OwnRequest) from a
// KV.Session stream. It returns nil if the caller must fall back to proto.Unmarshal.
func decodeSessionRequest(b []byte) (m *pb.SessionRequest) {
	r := reader{unread: b}
	var id, timeout uint64
	readVarintField(&r, 1, &id)
	readVarintField(&r, 2, &timeout)
	switch {
	case r.consumeTag(3, wireBytes):
		var alloc struct {
			m       pb.SessionRequest
			body    pb.SessionRequest_Get
			get     pb.GetRequest
			key     pb.ItemKey
			options pb.ReadOptions
		}
		in, get := r.readNestedCopy(), &alloc.get
		in.stringField(1, &get.Bucket)
		get.Key = decodeKey(&in, &alloc.key)
		get.Options = decodeSlowPath(&in, 3, &alloc.options) // usually empty, so it needs no fast path
		r.endNested(&in)
		m, alloc.m.Body, alloc.body.Get = &alloc.m, &alloc.body, get
	case r.consumeTag(4, wireBytes):
		var alloc struct {
			m       pb.SessionRequest
			body    pb.SessionRequest_Put
			put     pb.PutRequest
			key     pb.ItemKey
			options pb.WriteOptions
			ttl     pb.TimeToLive
		}
		in, put := r.readNestedCopy(), &alloc.put
		in.stringField(1, &put.Bucket)
		put.Key = decodeKey(&in, &alloc.key)
		in.bytesField(3, &put.Value)
		in.bytesField(4, &put.Context)
		in.bytesField(5, &put.RequestId)
		put.Options = decodeSlowPath(&in, 6, &alloc.options)
		put.Ttl = decodeSlowPath(&in, 7, &alloc.ttl)
		readVarintField(&in, 8, &put.Attempt)
		r.endNested(&in)
		m, alloc.m.Body, alloc.body.Put = &alloc.m, &alloc.body, put
	case r.consumeTag(6, wireBytes):
		var alloc struct {
			m    pb.SessionRequest
			body pb.SessionRequest_Own
			own  pb.OwnRequest // a client-coordinated read
			key  pb.ItemKey
			r    consistencyFields
		}
		in, own := r.readNestedCopy(), &alloc.own
		in.stringField(1, &own.Bucket)
		own.Key = decodeKey(&in, &alloc.key)
		own.R = decodeConsistency(&in, 3, &alloc.r)
		in.boolField(4, &own.DigestOnly)
		in.bytesField(5, &own.NodeId)
		readVarintField(&in, 6, &own.Epoch)
		readVarintField(&in, 7, &own.Column)
		in.fixed64Field(8, &own.BucketId)
		readVarintField(&in, 9, &own.Owners)
		in.boolField(10, &own.WantsLeafHash)
		r.endNested(&in)
		m, alloc.m.Body, alloc.body.Own = &alloc.m, &alloc.body, own
	}
	if m == nil {
		return nil
	}
	if r.stringField(7, &m.Traceparent); !r.fullyConsumed() {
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

func decodeConsistency(r *reader, num byte, into *consistencyFields) *pb.Consistency {
	if !r.consumeTag(num, wireBytes) {
		return nil
	}
	in := reader{unread: r.readBytes()}
	switch {
	case in.consumeTag(1, wireVarint):
		into.level.Level = pb.Level(in.varint())
		into.m.Kind = &into.level
	case in.consumeTag(2, wireVarint):
		into.replicas.Replicas = uint32(in.varint())
		into.m.Kind = &into.replicas
	}
	r.endNested(&in)
	return &into.m
}

func decodeKey(r *reader, m *pb.ItemKey) *pb.ItemKey {
	if !r.consumeTag(2, wireBytes) {
		return nil
	}
	in := reader{unread: r.readBytes()}
	in.bytesField(1, &m.PartitionKey)
	in.bytesField(2, &m.SortKey)
	r.endNested(&in)
	return m
}

// decodeSessionReply decodes the reply to a get, a put or a client-coordinated read (pb.OwnReply).
// It returns nil if the caller must fall back to proto.Unmarshal.
func decodeSessionReply(b []byte) (m *pb.SessionReply) {
	r := reader{unread: b}
	var id uint64
	readVarintField(&r, 1, &id)
	switch {
	case r.consumeTag(3, wireBytes):
		var alloc struct {
			m    pb.SessionReply
			body pb.SessionReply_Get
			get  pb.GetResponse
		}
		in := r.readNestedCopy()
		decodeGetResponse(&in, &alloc.get)
		r.endNested(&in)
		m, alloc.m.Body, alloc.body.Get = &alloc.m, &alloc.body, &alloc.get
	case r.consumeTag(4, wireBytes):
		var alloc struct {
			m    pb.SessionReply
			body pb.SessionReply_Put
			put  pb.PutResponse
			dot  pb.Dot
		}
		in, put := r.readNestedCopy(), &alloc.put
		put.Dot = decodeDot(&in, &alloc.dot)
		in.bytesField(2, &put.Context)
		readVarintField(&in, 3, &put.Acknowledged)
		readVarintField(&in, 4, &put.Fallbacks)
		readVarintField(&in, 5, &put.Versions)
		in.boolField(6, &put.Repeated)
		readVarintField(&in, 7, &put.ExpiresAtMs)
		in.boolField(8, &put.OnlyVersion)
		r.endNested(&in)
		m, alloc.m.Body, alloc.body.Put = &alloc.m, &alloc.body, put
	case r.consumeTag(6, wireBytes):
		var alloc struct {
			m    pb.SessionReply
			body pb.SessionReply_Own
			own  pb.OwnReply // the reply to a client-coordinated read
			item pb.GetResponse
		}
		in, own := r.readNestedCopy(), &alloc.own
		in.bytesField(1, &own.Digest)
		in.fixed64Field(2, &own.Hlc)
		if in.consumeTag(3, wireBytes) {
			item := reader{unread: in.readBytes()}
			decodeGetResponse(&item, &alloc.item)
			in.endNested(&item)
			own.Item = &alloc.item
		}
		in.bytesField(4, &own.LeafHash)
		r.endNested(&in)
		m, alloc.m.Body, alloc.body.Own = &alloc.m, &alloc.body, own
	}
	if m == nil || !r.fullyConsumed() {
		return nil
	}
	m.Id = id
	return m
}

func decodeGetResponse(r *reader, m *pb.GetResponse) {
	for r.consumeTag(1, wireBytes) {
		m.Versions = append(m.Versions, decodeVersion(r))
	}
	r.bytesField(2, &m.Context)
	readVarintField(r, 3, &m.Answered)
	readVarintField(r, 4, &m.Fallbacks)
}

func decodeVersion(r *reader) *pb.Version {
	var alloc struct {
		m   pb.Version
		dot pb.Dot
	}
	in := reader{unread: r.readBytes()}
	alloc.m.Dot = decodeDot(&in, &alloc.dot)
	in.bytesField(2, &alloc.m.Value)
	in.boolField(3, &alloc.m.Tombstone)
	in.bytesField(4, &alloc.m.RequestId)
	readVarintField(&in, 5, &alloc.m.ExpiresAtMs)
	readVarintField(&in, 6, &alloc.m.TouchedMs)
	r.endNested(&in)
	return &alloc.m
}

func decodeDot(r *reader, m *pb.Dot) *pb.Dot {
	if !r.consumeTag(1, wireBytes) {
		return nil
	}
	in := reader{unread: r.readBytes()}
	in.fixed64Field(1, &m.Actor)
	in.fixed64Field(2, &m.Hlc)
	r.endNested(&in)
	return m
}
