package archive

import (
	"crypto/cipher"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
)

// An object consists of a header, which describes its contents, followed by blocks:
//
//	object = format(1) salt(16) length(4) count(varint) block size(varint)* payload tag(16) block*
//
// The header's authentication tag and the blocks use AES-256-GCM with a per-object key that is
// derived from the name and the header. Each block's nonce is its number. Any modification,
// substitution, reordering or truncation is therefore detected, and blocks can be read
// individually.
const (
	formatVersion    = 1
	saltSize         = 16
	headerPrefixSize = 1 + saltSize + 4 // bytes of the format, salt and length fields
	authTagSize      = 16
	// maxHeaderSize bounds how much of a damaged object is read. The header for ten minutes of log
	// takes about 100 KiB.
	maxHeaderSize = 16 << 20
	// maxBlockSize bounds a block both before and after compression. A block greatly exceeds
	// BlockSize only if it holds a large item, so this also limits the item size.
	maxBlockSize = 1 << 30
	// headerPrefetchBytes is the size of the first read of an object. It covers the header and bucket
	// index of a typical log object. It is small because a restore makes this read on every object,
	// even on objects without items of the restored bucket.
	headerPrefetchBytes = 512
	// maxIndexPrefetchBytes limits how much of the bucket index is read together with a long header.
	maxIndexPrefetchBytes = 256 << 10
)

// ErrDecrypt indicates that authentication failed, because the data was modified or the key is
// wrong.
var ErrDecrypt = errors.New("decryption failed: the object was modified or was encrypted with a different key")

// ErrCold is the cause of a DamagedError whose object is presumably intact, but cannot be read for now.
var ErrCold = errors.New("in cold storage and must be retrieved first")

// DamagedError reports that an object's contents differ from what was written under its name, or
// are in cold storage (see ErrCold).
type DamagedError struct {
	Name string
	Err  error
}

// Error implements error.
func (e *DamagedError) Error() string {
	if errors.Is(e.Err, ErrCold) {
		return fmt.Sprintf("archive object %s is %v", e.Name, e.Err)
	}
	return fmt.Sprintf("archive object %s is corrupt: %v", e.Name, e.Err)
}

// Unwrap returns the underlying error.
func (e *DamagedError) Unwrap() error { return e.Err }

// Blocks is a stream of concatenated compressed blocks, with the size of each.
type Blocks struct {
	Sizes []int
	Data  io.Reader
}

// Seal returns a reader of the encrypted object and its total size in bytes. The payload is stored
// in the header, authenticated but not encrypted. The blocks are consumed as the result is read.
func (k Key) Seal(name string, rand io.Reader, payload []byte, blocks Blocks) (io.Reader, int64, error) {
	header := make([]byte, headerPrefixSize)
	header[0] = formatVersion
	if _, err := io.ReadFull(rand, header[1:1+saltSize]); err != nil {
		return nil, 0, err
	}
	header = AppendBlockSizes(header, blocks.Sizes)
	size := int64(0)
	for _, n := range blocks.Sizes {
		size += int64(n) + authTagSize
	}
	header = append(header, payload...)
	if len(header)-headerPrefixSize > maxHeaderSize {
		return nil, 0, fmt.Errorf("archive object %s: header is too large: %d bytes (maximum %d)", name,
			len(header)-headerPrefixSize, maxHeaderSize)
	}
	binary.BigEndian.PutUint32(header[1+saltSize:], uint32(len(header)-headerPrefixSize))
	aead, err := k.cipher(name, header)
	if err != nil {
		return nil, 0, err
	}
	header = aead.Seal(header, nonce(0), nil, nil)
	return &encryptingReader{Blocks: blocks, cipher: aead, unread: header}, int64(len(header)) + size, nil
}

// AppendBlockSizes appends the number of blocks and the size of each to dst.
func AppendBlockSizes(dst []byte, sizes []int) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(sizes)))
	for _, n := range sizes {
		dst = binary.AppendUvarint(dst, uint64(n))
	}
	return dst
}

// nonce returns a GCM nonce. Number 0 is for the header's tag, and blocks are numbered from 1.
func nonce(number int) []byte {
	return binary.BigEndian.AppendUint64(make([]byte, 4, 12), uint64(number))
}

// encryptingReader yields an object's header, and then encrypts its blocks on demand.
type encryptingReader struct {
	Blocks
	cipher             cipher.AEAD
	numEncryptedBlocks int    // number of blocks encrypted so far
	unread             []byte // unread part of the header or the current block
	buf                []byte // reused to read and encrypt each block
}

// Read implements io.Reader.
func (s *encryptingReader) Read(p []byte) (int, error) {
	for len(s.unread) == 0 {
		if s.numEncryptedBlocks == len(s.Sizes) {
			return 0, io.EOF
		}
		s.buf = slices.Grow(s.buf[:0], s.Sizes[s.numEncryptedBlocks]+authTagSize)[:s.Sizes[s.numEncryptedBlocks]]
		if _, err := io.ReadFull(s.Data, s.buf); err != nil {
			return 0, fmt.Errorf("block %d of %d: %w", s.numEncryptedBlocks+1, len(s.Sizes),
				errors.Join(err, io.ErrUnexpectedEOF))
		}
		s.numEncryptedBlocks++
		s.unread = s.cipher.Seal(s.buf[:0], nonce(s.numEncryptedBlocks), s.buf, nil)
	}
	n := copy(p, s.unread)
	s.unread = s.unread[n:]
	return n, nil
}

// ReadFunc returns a reader of size bytes of an object, starting at offset from. The reader yields
// fewer bytes if the object ends earlier.
type ReadFunc func(from, size int64) (io.ReadCloser, error)

// Object is an archive object that is open for reading. Its header has been authenticated, and its
// blocks are read on demand.
type Object struct {
	Name string
	// HeaderPayload is the part of the header that depends on the kind of object.
	HeaderPayload []byte
	// Salt is a random input to the object's encryption key. Each call to Seal picks a new one.
	Salt    [saltSize]byte
	cipher  cipher.AEAD
	offsets []int64 // byte offset of each block, followed by the end of the last block
	read    ReadFunc
	// prefetched holds the leading bytes of the object that Open read. They usually include the index.
	prefetched []byte
	index      indexCache // records which blocks hold each bucket's items; loaded on first use
	// fallbackVersions, if not nil, returns the other stored versions of the object, from which
	// damaged blocks are read.
	fallbackVersions func() ([]ReadFunc, error)
}

// Open reads and authenticates an object's header. It returns a *DamagedError if the header is
// corrupt or the key is wrong. Errors from read are returned unchanged.
func (k Key) Open(name string, read ReadFunc) (*Object, error) {
	return k.OpenPrefetching(name, read, 0)
}

// OpenPrefetching is like Open, but its first request is for at least the given number of bytes. The
// bucket index and the extents that lie within them need no further request.
func (k Key) OpenPrefetching(name string, read ReadFunc, prefetchBytes int64) (*Object, error) {
	header, err := readHeader(read, max(prefetchBytes, headerPrefetchBytes))
	if err == nil {
		o := &Object{Name: name, Salt: [saltSize]byte(header[1:]), read: read}
		if err = o.initFromHeader(k, header); err == nil {
			return o, nil
		}
	}
	if errors.Is(err, errInvalidObject) || errors.Is(err, ErrDecrypt) {
		err = &DamagedError{name, err}
	}
	return nil, err
}

var errInvalidObject = errors.New("not a valid archive object")

// readHeader returns the header of an object, including its authentication tag. It may
// fetch more than the header. Those extra bytes remain available between the length and the
// capacity of the returned slice.
func readHeader(read ReadFunc, prefetchBytes int64) ([]byte, error) {
	header, err := readRange(read, 0, prefetchBytes)
	if err != nil {
		return nil, err
	}
	if len(header) < headerPrefixSize {
		return nil, fmt.Errorf("%w: only %d bytes long", errInvalidObject, len(header))
	}
	if header[0] != formatVersion {
		return nil, fmt.Errorf("%w: unsupported format %d (expected %d)", errInvalidObject, header[0], formatVersion)
	}
	length := int64(binary.BigEndian.Uint32(header[1+saltSize:]))
	if length > maxHeaderSize {
		return nil, fmt.Errorf("%w: header is too large: %d bytes (maximum %d)", errInvalidObject, length,
			maxHeaderSize)
	}
	if length += headerPrefixSize + authTagSize; length > int64(len(header)) && int64(len(header)) == prefetchBytes {
		rest, err := readRange(read, prefetchBytes, length+indexSizeHint(header)-prefetchBytes)
		if err != nil {
			return nil, err
		}
		header = append(header, rest...)
	}
	if length > int64(len(header)) {
		return nil, fmt.Errorf("%w: header is truncated after %d of %d bytes", errInvalidObject, len(header), length)
	}
	return header[:length:len(header)], nil
}

// indexSizeHint returns the stored size of the bucket index according to the start of a header, or 0. The
// header is not authenticated yet, so the result may only determine how much is read.
func indexSizeHint(header []byte) int64 {
	d := decoder{b: header[headerPrefixSize:]}
	count, marker, index := d.uvarint(maxHeaderSize), d.uvarint(maxBlockSize), d.uvarint(maxIndexPrefetchBytes)
	if d.err != nil || count < numIndexBlocks || marker != 0 {
		return 0
	}
	return int64(index) + numIndexBlocks*authTagSize
}

func readRange(read ReadFunc, from, size int64) ([]byte, error) {
	r, err := read(from, size)
	if err != nil {
		return nil, err
	}
	b, err := io.ReadAll(io.LimitReader(r, size))
	return b, errors.Join(err, r.Close())
}

// initFromHeader authenticates the header returned by readHeader, and sets o's cipher, block offsets and
// payload from it.
func (o *Object) initFromHeader(k Key, sealed []byte) (err error) {
	header, tag := sealed[:len(sealed)-authTagSize], sealed[len(sealed)-authTagSize:]
	if o.cipher, err = k.cipher(o.Name, header); err != nil {
		return err
	}
	if _, err := o.cipher.Open(nil, nonce(0), tag, nil); err != nil {
		return ErrDecrypt
	}
	r := decoder{b: header[headerPrefixSize:]}
	offset := int64(len(sealed))
	o.offsets = []int64{offset}
	for _, n := range r.blockSizes() {
		offset += int64(n) + authTagSize
		o.offsets = append(o.offsets, offset)
	}
	o.HeaderPayload, o.prefetched = r.b, sealed[:cap(sealed)]
	return r.err
}

// NumBlocks returns the number of blocks in the object.
func (o *Object) NumBlocks() int { return len(o.offsets) - 1 }

// Items yields the items of the blocks in [first, end), which it reads with one request. An error
// ends the sequence. An item's bytes are valid until the next item. If the blocks include the
// bucket index, Items also checks that the index lists every item.
func (o *Object) Items(first, end int) iter.Seq2[Item, error] {
	return func(yield func(Item, error) bool) {
		if first >= end {
			return
		}
		r, err := o.read(o.offsets[first], o.offsets[end]-o.offsets[first])
		if err != nil {
			yield(Item{}, err)
			return
		}
		defer func() { _ = r.Close() }() // a close error cannot affect the data already read
		var u BlockDecoder
		defer u.Close()
		var sealed []byte
		var check indexChecker
		for i := first; i < end; i++ {
			size := int(o.offsets[i+1] - o.offsets[i])
			sealed = slices.Grow(sealed[:0], size)[:size]
			packed, err := o.readBlock(r, i, sealed)
			if err != nil {
				yield(Item{}, err)
				return
			}
			if err := check.onBlock(o, i, packed); err != nil {
				yield(Item{}, o.damagedBlockError(i, err))
				return
			}
			for item, err := range u.Items(packed) {
				if err == nil {
					err = check.checkItem(i, item)
				}
				if err != nil {
					err = o.damagedBlockError(i, err)
				}
				if !yield(item, err) || err != nil {
					return
				}
			}
		}
	}
}

// readBlock reads the next encrypted block from r into the buffer sealed, which must have the
// block's size. It returns the block decrypted but still compressed.
func (o *Object) readBlock(r io.Reader, block int, sealed []byte) ([]byte, error) {
	n, err := readUntilFull(r, sealed)
	if err != nil {
		return nil, err
	}
	return o.decryptBlock(block, sealed[:n])
}

// decryptBlock decrypts a block in place. sealed holds the bytes of the block that the store returned.
func (o *Object) decryptBlock(block int, sealed []byte) ([]byte, error) {
	if size := o.offsets[block+1] - o.offsets[block]; int64(len(sealed)) < size {
		return o.recoverBlock(block, fmt.Errorf("truncated after %d of %d bytes", len(sealed), size))
	}
	packed, err := o.cipher.Open(sealed[:0], nonce(block+1), sealed, nil)
	if err != nil {
		return o.recoverBlock(block, ErrDecrypt)
	}
	return packed, nil
}

// readUntilFull reads until p is full or r ends. It does not treat io.EOF as an error. io.ReadFull
// would report a truncated object as io.ErrUnexpectedEOF, but net/http returns the same error for a
// broken connection, and the caller must tell the two apart.
func readUntilFull(r io.Reader, p []byte) (n int, err error) {
	for n < len(p) && err == nil {
		var read int
		read, err = r.Read(p[n:])
		n += read
	}
	if n == len(p) || err == io.EOF {
		return n, nil
	}
	return n, err
}

func (o *Object) damagedBlockError(block int, err error) error {
	return &DamagedError{o.Name, fmt.Errorf("block %d of %d: %w", block+1, o.NumBlocks(), err)}
}
