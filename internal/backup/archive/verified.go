package archive

import (
	"io"
	"slices"
)

// Size returns the object's stored size in bytes, according to its header.
func (o *Object) Size() int64 { return o.offsets[o.NumBlocks()] }

// ReadVerified returns a reader of the object's stored bytes, for a copy. It authenticates each block before it
// yields it, and fails with a *DamagedError at one that is damaged.
func (o *Object) ReadVerified() (io.ReadCloser, error) {
	r := &verifiedReader{object: o, unread: o.prefetched[:o.offsets[0]]}
	if o.NumBlocks() == 0 {
		return io.NopCloser(r), nil
	}
	var err error
	if r.ReadCloser, err = o.read(o.offsets[0], o.Size()-o.offsets[0]); err != nil {
		return nil, err
	}
	return r, nil
}

// verifiedReader yields an object's authenticated header, and then its blocks.
type verifiedReader struct {
	io.ReadCloser // the stored blocks
	object        *Object
	nextBlock     int
	unread        []byte // unread part of the header or the current block
	buf           []byte
}

// Read implements io.Reader.
func (r *verifiedReader) Read(p []byte) (int, error) {
	if o := r.object; len(r.unread) == 0 {
		if r.nextBlock == o.NumBlocks() {
			return 0, io.EOF
		}
		size := int(o.offsets[r.nextBlock+1] - o.offsets[r.nextBlock])
		r.buf = slices.Grow(r.buf[:0], size)[:size]
		block, err := o.readBlock(r.ReadCloser, r.nextBlock, r.buf)
		if err != nil {
			return 0, err
		}
		// The same key, nonce and contents give the original bytes, even if an older version supplied the block.
		r.nextBlock++
		r.unread = o.cipher.Seal(block[:0], nonce(r.nextBlock), block, nil)
	}
	n := copy(p, r.unread)
	r.unread = r.unread[n:]
	return n, nil
}
