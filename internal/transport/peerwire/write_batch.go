package peerwire

import (
	"encoding/binary"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/starling-db/starling/internal/base/bufpool"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/transport/wire"
)

// writeBatchTag is the protobuf tag of a WriteBatch (field 110) in PeerRequest.
var writeBatchTag = protowire.AppendTag(nil, 110, protowire.BytesType)

// Loans lists the pooled buffers to which decoded requests refer.
type Loans []loan

type loan struct {
	request *peerpb.PeerRequest
	buffer  *bufpool.Buffer
}

// Take transfers the ownership of a request's buffer to the caller. It returns nil if there is none.
func (l Loans) Take(request *peerpb.PeerRequest) (buffer *bufpool.Buffer) {
	if i := slices.IndexFunc(l, func(x loan) bool { return x.request == request }); i >= 0 {
		buffer, l[i].buffer = l[i].buffer, nil
	}
	return buffer
}

// maxLoans limits the memory that the rounded sizes of a frame's buffers can waste.
const maxLoans = 16

// decodeWriteBatch decodes a WriteBatch whose keys and states all share one copy of the input. The
// copy is a pooled buffer if loans is not nil.
func decodeWriteBatch(r *wire.Reader, loans *Loans) *peerpb.PeerRequest {
	alloc := new(struct {
		request peerpb.PeerRequest
		body    peerpb.PeerRequest_WriteBatch
		batch   peerpb.WriteBatch
	})
	alloc.request.Body, alloc.body.WriteBatch = &alloc.body, &alloc.batch
	m := &alloc.batch
	var in wire.Reader
	if loans == nil || len(*loans) == maxLoans {
		in = r.ReadNestedCopy()
	} else if b := r.ReadBytes(); len(b) <= wire.MaxCopiedBytes {
		buffer := bufpool.Get(len(b))
		copy(buffer.Bytes(), b)
		in, *loans = wire.NewReader(buffer.Bytes()), append(*loans, loan{&alloc.request, buffer})
	} else {
		in = wire.NewReader(b)
	}
	in.Fixed64Field(1, &m.BucketId)
	wire.ReadVarintField(&in, 2, &m.N)
	wire.ReadVarintField(&in, 3, &m.Conflict)
	wire.ReadVarintField(&in, 4, &m.Durability)
	m.PartitionKeys = repeatedBytes(&in, 5, in.Len()>>10)
	m.SortKeys = repeatedBytes(&in, 6, len(m.PartitionKeys))
	m.States = repeatedBytes(&in, 7, len(m.PartitionKeys))
	if in.ConsumeBytesTag(8) {
		packed := in.ReadBytes()
		in.FailUnless(len(packed)%8 == 0)
		m.Timestamps = make([]uint64, len(packed)/8)
		for i := range m.Timestamps {
			m.Timestamps[i] = binary.LittleEndian.Uint64(packed[8*i:])
		}
	}
	m.Predecessors = repeatedBytes(&in, 9, min(len(m.PartitionKeys), in.Len()/2))
	in.BoolField(10, &m.SingleWrites)
	r.EndNested(&in)
	return &alloc.request
}

// repeatedBytes consumes a repeated bytes field that is expected to have n elements. The sender
// controls n, so the initial capacity is limited.
func repeatedBytes(r *wire.Reader, num byte, n int) [][]byte {
	var values [][]byte
	for r.ConsumeBytesTag(num) {
		if values == nil {
			values = make([][]byte, 0, min(n, 1024))
		}
		values = append(values, r.ReadBytes())
	}
	return values
}
