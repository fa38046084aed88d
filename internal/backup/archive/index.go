package archive

import (
	"cmp"
	"encoding/binary"
	"io"
	"maps"
	"slices"
)

// The bucket index lists, for each bucket, the blocks that hold the bucket's items. It occupies the
// first two blocks of an object. The first block is empty, so a reader can tell from the block
// sizes in the header that an index exists. The second block holds the index as a zstd skippable
// frame. Both decompress to nothing, so a reader that does not know the index authenticates it like
// any other block and finds no items in it.
//
//	frame = magic(4) length(4) version(1) count(varint) entry*
//	entry = fingerprint delta(varint) run*
//	run   = (4*skipped blocks + 2*more + long)(varint) [blocks-2 (varint), if long]
//
// A run is a range of consecutive blocks. The bit "more" is set if another run follows, and "long"
// if the run has several blocks. "skipped blocks" is the gap before the run. At least one block
// separates any two runs, so the gap between runs is stored minus one.
const (
	numIndexBlocks = 2 // the empty marker block and the block that holds the index
	// indexMagic is a zstd magic number that marks a skippable frame, which decompressors ignore.
	// Like the frame's length, it is stored little-endian.
	indexMagic   = 0x184D2A5B
	indexVersion = 1 // format version of the bucket index
	// fingerprintBits is the size of the hash of a bucket ID in the index. Buckets whose
	// fingerprints collide share an entry, so their readers read more but miss nothing.
	fingerprintBits = 20
	// maxCoalescedGapBytes is the largest gap between two runs of blocks that the index or an Extent
	// may close. A reader then downloads the unneeded bytes in the gap, but saves one request.
	maxCoalescedGapBytes = 128 << 10
)

// bucketIndex records which blocks of an object hold each bucket's items. The key is a hash of the
// bucket ID (see bucketFingerprint). The value lists ranges of block numbers, which are ascending
// and not adjacent. Block 0 is the first block after the index.
type bucketIndex map[uint32][]indexRange

// bucketFingerprint hashes a bucket ID to the short key under which a bucketIndex lists the bucket.
func bucketFingerprint(bucket uint64) uint32 {
	return uint32(bucket * 0x9E3779B97F4A7C15 >> (64 - fingerprintBits))
}

// newIndex builds an object's bucket index. contents[i] lists the buckets in block i.
func newIndex(contents []BlockContent) bucketIndex {
	x := make(bucketIndex)
	for block, c := range contents {
		for _, bucket := range c.Buckets {
			f := bucketFingerprint(bucket)
			if runs := x[f]; len(runs) > 0 && runs[len(runs)-1].end >= block {
				runs[len(runs)-1].end = block + 1
			} else {
				x[f] = append(runs, indexRange{block, block + 1})
			}
		}
	}
	return x
}

// coalesceBlockRuns joins nearby ranges of one bucket's blocks, smallest gap first, so that a
// reader needs fewer requests. The cost is that the reader also downloads the gaps. Joining stops
// before the download exceeds both 1.25 times its original size and 5% (1/NumLanes) of the object.
// offsets holds the byte offset of each block, followed by the end of the last block.
func coalesceBlockRuns(runs []indexRange, offsets []int) []indexRange {
	bucketBytes := 0
	for _, r := range runs {
		bucketBytes += offsets[r.end] - offsets[r.first]
	}
	budget := max(bucketBytes/4, offsets[len(offsets)-1]/NumLanes-bucketBytes)
	gap := func(i int) int { return offsets[runs[i].first] - offsets[runs[i-1].end] }
	var order []int
	for i := 1; i < len(runs); i++ {
		order = append(order, i)
	}
	slices.SortStableFunc(order, func(i, j int) int { return cmp.Compare(gap(i), gap(j)) })
	joined := make([]bool, len(runs))
	for _, i := range order {
		if budget -= gap(i); budget < 0 || gap(i) > maxCoalescedGapBytes {
			break
		}
		joined[i] = true
	}
	var out []indexRange
	for i, r := range runs {
		if joined[i] {
			out[len(out)-1].end = r.end
		} else {
			out = append(out, r)
		}
	}
	return out
}

// ObjectBody is the unencrypted blocks of an object. BlockSizes and BlockContents have an entry for
// each block.
type ObjectBody struct {
	BlockSizes    []int // compressed sizes in bytes
	BlockContents []BlockContent
	Blocks        io.ReaderAt // the compressed blocks, concatenated
}

// EncodeIndexedLog returns the header, block sizes and blocks of a log object with a bucket index.
// An object without blocks gets no index. The arguments are not modified.
func EncodeIndexedLog(l LogHeader, body ObjectBody) (payload []byte, sizes []int, blocks io.ReaderAt) {
	first := slices.IndexFunc(l.Segments, func(s Segment) bool { return s.BlockCounts != [NumSections]int{} })
	if first < 0 {
		return l.Append(nil), body.BlockSizes, body.Blocks
	}
	offsets := make([]int, len(body.BlockSizes)+1)
	for i, size := range body.BlockSizes {
		offsets[i+1] = offsets[i] + size + authTagSize
	}
	x := newIndex(body.BlockContents)
	for f, runs := range x {
		x[f] = coalesceBlockRuns(runs, offsets)
	}
	l.Segments = slices.Clone(l.Segments)
	l.Segments[first].BlockCounts[0] += numIndexBlocks
	sizes, blocks = x.prependTo(body)
	return l.Append(nil), sizes, blocks
}

// EncodeIndexedFullBackup returns the header, block sizes and blocks of a full backup with a bucket
// index. EncodeIndexedLog joins nearby block ranges in the index to save read requests. This
// function does not, because a restore reads only some of the token ranges, and joins them itself.
func EncodeIndexedFullBackup(b FullBackupHeader, body ObjectBody) (payload []byte, sizes []int, blocks io.ReaderAt) {
	first := slices.IndexFunc(b.Ranges, func(r Range) bool { return r.NumBlocks > 0 })
	if first < 0 {
		return b.Append(nil), body.BlockSizes, body.Blocks
	}
	b.Ranges = slices.Clone(b.Ranges)
	b.Ranges[first].NumBlocks += numIndexBlocks
	sizes, blocks = newIndex(body.BlockContents).prependTo(body)
	return b.Append(nil), sizes, blocks
}

// prependTo returns body's blocks and their sizes, preceded by the two blocks that encode x.
func (x bucketIndex) prependTo(body ObjectBody) (sizes []int, blocks io.ReaderAt) {
	frame := x.encode()
	return append([]int{0, len(frame)}, body.BlockSizes...), prefixedReader{frame, body.Blocks}
}

// prefixedReader is the concatenation of prefix and rest.
type prefixedReader struct {
	prefix []byte
	rest   io.ReaderAt
}

// ReadAt implements io.ReaderAt.
func (r prefixedReader) ReadAt(p []byte, offset int64) (int, error) {
	size := int64(len(r.prefix))
	n := copy(p, r.prefix[min(offset, size):])
	if n == len(p) {
		return n, nil
	}
	more, err := r.rest.ReadAt(p[n:], max(offset-size, 0))
	return n + more, err
}

func (x bucketIndex) encode() []byte {
	b := binary.LittleEndian.AppendUint32(nil, indexMagic)
	b = append(b, 0, 0, 0, 0, indexVersion)
	b = binary.AppendUvarint(b, uint64(len(x)))
	next := uint32(0)
	for _, f := range slices.Sorted(maps.Keys(x)) {
		b, next = binary.AppendUvarint(b, uint64(f-next)), f+1
		block := 0
		for i, r := range x[f] {
			more, long := min(len(x[f])-1-i, 1), min(r.end-r.first-1, 1)
			b = binary.AppendUvarint(b, uint64(4*(r.first-block)+2*more+long))
			if long == 1 {
				b = binary.AppendUvarint(b, uint64(r.end-r.first-2))
			}
			block = r.end + 1
		}
	}
	binary.LittleEndian.PutUint32(b[4:], uint32(len(b)-8))
	return b
}

// decodeIndex decodes a bucket index. blocks is the number of blocks that follow the index in the
// object. The result is nil for an index with a newer format version.
func decodeIndex(frame []byte, blocks int) (bucketIndex, error) {
	d := decoder{b: frame}
	header := d.take(9)
	if header == nil || binary.LittleEndian.Uint32(header) != indexMagic ||
		int(binary.LittleEndian.Uint32(header[4:])) != len(frame)-8 {
		d.fail("invalid bucket index header")
		return nil, d.err
	}
	if header[8] != indexVersion {
		return nil, nil
	}
	x, next := make(bucketIndex), uint64(0)
	for range d.listLen(2) {
		f := next + d.uvarint(1<<fingerprintBits)
		if f >= 1<<fingerprintBits {
			d.fail("invalid fingerprint %d in the bucket index", f)
		}
		x[uint32(f)], next = d.blockRuns(blocks), f+1
	}
	if len(d.b) > 0 {
		d.fail("%d unexpected trailing bytes in the bucket index", len(d.b))
	}
	if d.err != nil {
		return nil, d.err
	}
	return x, nil
}

// blockRuns decodes the ranges of consecutive blocks in one entry of the bucket index. blocks is
// the number of blocks that follow the index.
func (d *decoder) blockRuns(blocks int) (runs []indexRange) {
	for block, more := 0, true; more && d.err == nil; {
		v := int(d.uvarint(4 * uint64(blocks)))
		r := indexRange{block + v/4, block + v/4 + 1}
		if v&1 != 0 {
			r.end += 1 + int(d.uvarint(uint64(blocks)))
		}
		if r.end > blocks {
			d.fail("the bucket index refers to block %d of %d", r.end, blocks)
		}
		runs, block, more = append(runs, r), r.end+1, v&2 != 0
	}
	return runs
}

// blockRunsFrom returns the runs of consecutive blocks that hold a bucket's items and end after the
// given block.
func (x bucketIndex) blockRunsFrom(bucket uint64, block int) []indexRange {
	runs := x[bucketFingerprint(bucket)]
	i, _ := slices.BinarySearchFunc(runs, block+1, func(r indexRange, end int) int { return r.end - end })
	return runs[i:]
}
