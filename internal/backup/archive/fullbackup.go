package archive

import (
	"encoding/binary"

	"github.com/starling-db/starling/causal"
)

// NumLeaves is the number of equal ranges, called leaves, into which full backups divide the ring.
// The top 16 bits of an item's ring token (key hash) are the number of its leaf.
const NumLeaves = 1 << 16

// Range describes one token range of a full backup. It holds all items of the backup's buckets in
// the leaves FirstLeaf through LastLeaf. A leaf is one of 65,536 equal parts of the token space.
//
//	range = first(2) last(2) low watermark(8) end(8) blocks(varint)
type Range struct {
	FirstLeaf, LastLeaf uint16
	// LowWatermark is the time up to which the backup of this range is complete: it holds every
	// write up to then, unless a newer write superseded it. A restore replays the log from this
	// time.
	LowWatermark causal.HLC
	// End is an upper bound on the timestamps of the versions in the range. It is a segment
	// boundary (the last HLC timestamp of a second).
	End       causal.HLC
	NumBlocks int // number of consecutive blocks in the object that belong to this range
}

// FullBackupHeader is the header payload of a full backup object, which is a snapshot of one or
// more token ranges.
//
//	header = count(varint) bucket id(8)* count(varint) range*
type FullBackupHeader struct {
	// Buckets holds the IDs of the buckets that the backup covers, including empty ones.
	Buckets []uint64
	Ranges  []Range // token ranges, in the order in which their blocks are stored
}

// Append appends the encoded header to dst.
func (b FullBackupHeader) Append(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(b.Buckets)))
	for _, id := range b.Buckets {
		dst = binary.BigEndian.AppendUint64(dst, id)
	}
	dst = binary.AppendUvarint(dst, uint64(len(b.Ranges)))
	for _, r := range b.Ranges {
		dst = binary.BigEndian.AppendUint16(dst, r.FirstLeaf)
		dst = binary.BigEndian.AppendUint16(dst, r.LastLeaf)
		dst = binary.BigEndian.AppendUint64(dst, uint64(r.LowWatermark))
		dst = binary.BigEndian.AppendUint64(dst, uint64(r.End))
		dst = binary.AppendUvarint(dst, uint64(r.NumBlocks))
	}
	return dst
}

// FullBackupHeader decodes the object's payload as the header of a full backup.
func (o *Object) FullBackupHeader() (b FullBackupHeader, err error) {
	d := decoder{b: o.HeaderPayload}
	for range d.listLen(8) {
		b.Buckets = append(b.Buckets, d.uint64())
	}
	blocks := 0
	for range d.listLen(2 + 2 + 8 + 8 + 1) {
		r := Range{FirstLeaf: d.uint16(), LastLeaf: d.uint16(), LowWatermark: causal.HLC(d.uint64()),
			End: causal.HLC(d.uint64()), NumBlocks: int(d.uvarint(uint64(o.NumBlocks())))}
		if blocks += r.NumBlocks; d.err == nil && (r.FirstLeaf > r.LastLeaf || r.LowWatermark > r.End) {
			d.fail("a range in the full backup ends before it starts")
		}
		b.Ranges = append(b.Ranges, r)
	}
	return b, o.checkDecodedHeader(&d, blocks)
}
