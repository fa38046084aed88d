package sim

import (
	"encoding/binary"
	"slices"
)

// walEntry is a set, delete or range deletion in a WAL batch.
type walEntry struct {
	key, value []byte
	deleted    bool
	end        []byte // the exclusive upper bound of a range deletion, or nil
}

// walReader incrementally decodes Pebble's WAL, which splits batches into chunks within 32 KiB
// blocks.
type walReader struct {
	partialChunk []byte // incomplete chunk
	offset       int    // offset of partialChunk in its block
	batch        []byte // chunks of the incomplete batch
}

const (
	walBlockSize = 32 << 10
	// A chunk header starts with a checksum, the size and the encoding. There are three header
	// formats of increasing length, each with four encodings.
	chunkSizeOffset, chunkEncodingOffset, minHeaderSize = 4, 6, 7
	// batchHeaderSize is a sequence number and a count.
	batchHeaderSize = 12
)

var chunkHeaderSizes = []int{minHeaderSize, 11, 19}

// feed consumes bytes appended to the WAL and returns the entries of the batches they complete.
func (l *walReader) feed(b []byte) (out []walEntry) {
	l.partialChunk = append(l.partialChunk, b...)
	for {
		blockRemaining := walBlockSize - l.offset
		if len(l.partialChunk) < min(blockRemaining, minHeaderSize) {
			return out
		}
		if blockRemaining < minHeaderSize || l.partialChunk[chunkEncodingOffset] == 0 {
			// the rest of the block is empty
			if len(l.partialChunk) < blockRemaining {
				return out
			}
			l.skip(blockRemaining)
			continue
		}
		encoding := int(l.partialChunk[chunkEncodingOffset]) - 1
		header := chunkHeaderSizes[encoding/4]
		end := header + int(binary.LittleEndian.Uint16(l.partialChunk[chunkSizeOffset:]))
		if len(l.partialChunk) < end {
			return out
		}
		l.batch = append(l.batch, l.partialChunk[header:end]...)
		if part := encoding % 4; part == 0 || part == 3 { // full or last chunk
			out = append(out, decodeBatch(l.batch)...)
			l.batch = nil
		}
		l.skip(end)
	}
}

func (l *walReader) skip(n int) {
	l.partialChunk = slices.Clone(l.partialChunk[n:])
	l.offset = (l.offset + n) % walBlockSize
}

// decodeBatch decodes a batch. It supports only the record kinds that the store writes.
func decodeBatch(batch []byte) (out []walEntry) {
	const kindDelete, kindSet, logData, kindRangeDelete = 0, 1, 3, 15
	if len(batch) < batchHeaderSize {
		return nil
	}
	readBytes := func() []byte {
		size, n := binary.Uvarint(batch)
		b := batch[n : n+int(size)]
		batch = batch[n+int(size):]
		return b
	}
	for batch = batch[batchHeaderSize:]; len(batch) > 0; {
		kind := batch[0]
		batch = batch[1:]
		switch w := (walEntry{key: readBytes()}); kind {
		case kindDelete:
			w.deleted = true
			out = append(out, w)
		case kindRangeDelete:
			w.deleted, w.end = true, readBytes()
			out = append(out, w)
		case logData:
		default:
			if w.value = readBytes(); kind == kindSet {
				out = append(out, w)
			}
		}
	}
	return out
}
