package archive

import (
	"encoding/binary"
	"fmt"
	"iter"

	"github.com/klauspost/compress/zstd"
)

// BlockSize is the target uncompressed size of a block in bytes. Smaller blocks cost more requests
// and storage; larger blocks cost more memory.
const BlockSize = 1 << 20

// Item is the state of an item at the end of a log segment or in a full backup. Key is the item's
// storage key, which begins with its token, and State is an encoded causal.State.
//
//	item = bucket id(8) length(varint) key length(varint) state
type Item struct {
	Bucket     uint64 // bucket ID
	Key, State []byte
}

func appendItem(dst []byte, i Item) []byte {
	dst = binary.BigEndian.AppendUint64(dst, i.Bucket)
	dst = append(binary.AppendUvarint(dst, uint64(len(i.Key))), i.Key...)
	return append(binary.AppendUvarint(dst, uint64(len(i.State))), i.State...)
}

// BlockDecoder decompresses and decodes the unencrypted blocks that a BlockWriter wrote, one at a
// time. It is not safe for concurrent use, and must be closed.
type BlockDecoder struct {
	zstd   *zstd.Decoder
	buffer DecompressedBlock // reused by Items
}

// Close releases the decompressor.
func (u *BlockDecoder) Close() {
	if u.zstd != nil {
		u.zstd.Close()
	}
}

// Items yields the items of a compressed block, and stops after an error. The items alias a buffer
// that the next call reuses.
func (u *BlockDecoder) Items(compressed []byte) iter.Seq2[Item, error] {
	return func(yield func(Item, error) bool) {
		var err error
		if u.buffer, err = u.Decompress(u.buffer, compressed); err != nil {
			yield(Item{}, err)
			return
		}
		u.buffer.Items()(yield)
	}
}

// DecompressedBlock is a sequence of encoded items.
type DecompressedBlock []byte

// Items yields the items of the block, and stops after an error. The items alias b.
func (b DecompressedBlock) Items() iter.Seq2[Item, error] {
	return func(yield func(Item, error) bool) {
		for d := (decoder{b: b}); len(d.b) > 0; {
			item := Item{Bucket: d.uint64(), Key: d.bytes(), State: d.bytes()}
			if !yield(item, d.err) || d.err != nil {
				return
			}
		}
	}
}

// Decompress decompresses a block. It reuses the memory of buffer, which may be nil. The caller owns the result.
func (u *BlockDecoder) Decompress(buffer DecompressedBlock, compressed []byte) (_ DecompressedBlock, err error) {
	if u.zstd == nil {
		u.zstd, err = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(maxBlockSize))
		if err != nil {
			return nil, err
		}
	}
	if buffer, err = u.zstd.DecodeAll(compressed, buffer[:0]); err != nil {
		return nil, fmt.Errorf("failed to decompress: %w", err)
	}
	return buffer, nil
}
