package archive

import "iter"

// Extent is a contiguous part of an object that one request reads. It consists of wanted blocks and of
// the gaps between them. The gaps are never decrypted, so damage there has no effect.
type Extent struct {
	object    *Object
	from, end int64        // byte offsets
	runs      []indexRange // the wanted blocks, ascending; not empty
	data      []byte       // set by Fetch; shorter than Size if the object is truncated
}

// Extents returns the extents for the given ranges [first, end) of blocks, which must be ascending.
func (o *Object) Extents(wanted [][2]int) []Extent {
	return o.extents([]indexRange{{0, o.NumBlocks()}}, wanted)
}

// BucketExtents is like Extents, but wants only the blocks that the bucket index lists for a bucket. If
// the index is missing or damaged, it wants them all.
func (o *Object) BucketExtents(bucket uint64, wanted [][2]int) ([]Extent, error) {
	if len(wanted) == 0 {
		return nil, nil
	}
	runs, err := o.bucketBlockRuns(bucket, 0, o.NumBlocks())
	if err != nil {
		return nil, err
	}
	return o.extents(runs, wanted), nil
}

func (o *Object) extents(runs []indexRange, wanted [][2]int) (out []Extent) {
	for _, group := range groupRuns(intersectRuns(runs, wanted), o.offsets, maxGapFor(runs, o.offsets)) {
		from, end := o.offsets[group[0].first], o.offsets[group[len(group)-1].end]
		out = append(out, Extent{object: o, from: from, end: end, runs: group})
	}
	return out
}

// Narrow returns an extent with the same bytes as e, whose Blocks are limited to the given ascending
// ranges [first, end). It returns false if no block remains.
func (e Extent) Narrow(wanted [][2]int) (Extent, bool) {
	e.runs = intersectRuns(e.runs, wanted)
	return e, len(e.runs) > 0
}

// ObjectName returns the name of the object that e is a part of.
func (e Extent) ObjectName() string { return e.object.Name }

// Size returns the number of bytes that Fetch reads.
func (e Extent) Size() int64 { return e.end - e.from }

// Fetch returns e with its bytes. It is safe to fetch several extents of an object concurrently.
func (e Extent) Fetch() (_ Extent, err error) {
	e.data, err = e.object.readAt(e.from, e.end)
	return e, err
}

// Blocks yields the indexes of the wanted blocks.
func (e Extent) Blocks() iter.Seq[int] {
	return func(yield func(int) bool) {
		for _, r := range e.runs {
			for block := r.first; block < r.end; block++ {
				if !yield(block) {
					return
				}
			}
		}
	}
}

// Items yields the items of one of e's Blocks, for all buckets. e must be a result of Fetch. Each block can
// be read only once, because it is decrypted in place. An error ends the sequence. An item's bytes are
// valid until the next use of u.
func (e Extent) Items(block int, u *BlockDecoder) iter.Seq2[Item, error] {
	return func(yield func(Item, error) bool) {
		o, fetched := e.object, int64(len(e.data))
		sealed := e.data[min(o.offsets[block]-e.from, fetched):min(o.offsets[block+1]-e.from, fetched)]
		packed, err := o.decryptBlock(block, sealed)
		if err != nil {
			yield(Item{}, err)
			return
		}
		for item, err := range u.Items(packed) {
			if err != nil {
				err = o.damagedBlockError(block, err)
			}
			if !yield(item, err) {
				return
			}
		}
	}
}

// readAt returns a copy of the object's bytes in [from, end), or fewer if it ends earlier. It requests
// only those that Open has not read. The offsets must come from the authenticated header.
func (o *Object) readAt(from, end int64) ([]byte, error) {
	b, known := make([]byte, end-from), int64(len(o.prefetched))
	n := copy(b, o.prefetched[min(from, known):])
	if n == len(b) {
		return b, nil
	}
	r, err := o.read(from+int64(n), int64(len(b)-n))
	if err != nil {
		return nil, err
	}
	defer func() { _ = r.Close() }() // a close error cannot affect the data already read
	more, err := readUntilFull(r, b[n:])
	return b[:n+more], err
}
