package wire

import (
	"bytes"
	"encoding/binary"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// writeBatchTag is the protobuf tag of a WriteBatch (field 110) in PeerRequest. It is
// 110<<3|wireBytes, encoded as a two-byte varint.
var writeBatchTag = []byte{110<<3&0x7f | wireBytes | 0x80, 110 >> 4}

// consumeWriteBatchTag is like consumeTag for the two-byte writeBatchTag.
func (r *reader) consumeWriteBatchTag() (found bool) {
	r.unread, found = bytes.CutPrefix(r.unread, writeBatchTag)
	return found
}

// decodeWriteBatch decodes a WriteBatch whose keys and states all share one copy of the input.
func decodeWriteBatch(r *reader) *pb.PeerRequest {
	in, m := r.readNestedCopy(), new(pb.WriteBatch)
	in.fixed64Field(1, &m.BucketId)
	readVarintField(&in, 2, &m.N)
	readVarintField(&in, 3, &m.Conflict)
	readVarintField(&in, 4, &m.Durability)
	m.PartitionKeys = in.repeatedBytes(5, 0)
	m.SortKeys = in.repeatedBytes(6, len(m.PartitionKeys))
	m.States = in.repeatedBytes(7, len(m.PartitionKeys))
	if in.consumeTag(8, wireBytes) {
		packed := in.readBytes()
		in.failUnless(len(packed)%8 == 0)
		m.Timestamps = make([]uint64, len(packed)/8)
		for i := range m.Timestamps {
			m.Timestamps[i] = binary.LittleEndian.Uint64(packed[8*i:])
		}
	}
	m.Predecessors = in.repeatedBytes(9, 0)
	r.endNested(&in)
	return &pb.PeerRequest{Body: &pb.PeerRequest_WriteBatch{WriteBatch: m}}
}

// repeatedBytes consumes a repeated bytes field that is expected to have n elements. The sender
// controls n, so the initial capacity is limited.
func (r *reader) repeatedBytes(num byte, n int) [][]byte {
	values := make([][]byte, 0, min(n, 1024))
	for r.consumeTag(num, wireBytes) {
		values = append(values, r.readBytes())
	}
	return values
}
