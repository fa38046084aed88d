package archive

import "sync"

// SetFallbackVersions lets o read a damaged block from another stored version of the object, as
// kept by versioned S3 buckets. The callback lists those versions. It is called at most once, and
// only if a block is damaged. A block decrypts only if it was written with this object's header, so
// versions with other content are never mixed in. SetFallbackVersions must be called before the
// object's blocks are read.
func (o *Object) SetFallbackVersions(versions func() ([]ReadFunc, error)) {
	o.fallbackVersions = sync.OnceValues(versions)
}

// recoverBlock returns the decrypted block from another stored version of the object, or a
// *DamagedError that wraps cause if no version has an intact copy.
func (o *Object) recoverBlock(block int, cause error) ([]byte, error) {
	if o.fallbackVersions == nil {
		return nil, o.damagedBlockError(block, cause)
	}
	reads, err := o.fallbackVersions()
	if err != nil {
		return nil, err
	}
	for _, read := range reads {
		sealed, err := readRange(read, o.offsets[block], o.offsets[block+1]-o.offsets[block])
		if err != nil {
			return nil, err
		}
		if packed, err := o.cipher.Open(sealed[:0], nonce(block+1), sealed, nil); err == nil {
			return packed, nil
		}
	}
	return nil, o.damagedBlockError(block, cause)
}

// BlockSizes returns the sizes of the object's blocks before encryption.
func (o *Object) BlockSizes() []int {
	sizes := make([]int, o.NumBlocks())
	for i := range sizes {
		sizes[i] = int(o.offsets[i+1]-o.offsets[i]) - authTagSize
	}
	return sizes
}
