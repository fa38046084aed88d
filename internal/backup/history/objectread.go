package history

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
)

const (
	// maxFetchedBytes bounds the extents that the read of a cut is fetching, or has fetched and not yet
	// passed to a decoder.
	maxFetchedBytes = 16 << 20
	// maxDecoders is the number of extents that the read of a cut decodes at once.
	maxDecoders = 4
)

// stateVisitor receives a decoded item of the given block. The leaf argument is the item's part of the ring:
// the top 16 bits of its ring token. Different extents are visited concurrently.
type stateVisitor func(block, leaf int, key []byte, s causal.State) error

// objectRead is the read of a cut's bucket in some blocks of one object.
type objectRead struct {
	// open returns the object, and the ascending ranges [first, end) of its blocks to read.
	open  func(context.Context) (*archive.Object, [][2]int, error)
	visit stateVisitor
	// mayBeMissing and mayBeDamaged are set if the cut is complete even then.
	mayBeMissing, mayBeDamaged bool

	mu sync.Mutex
	// damage is the error of the object's first damaged block, which does not depend on the order of decoding.
	damage       error
	damagedBlock int
}

// blocksRead returns a read of an object that is already open.
func blocksRead(o *archive.Object, blocks [][2]int, visit stateVisitor) *objectRead {
	open := func(context.Context) (*archive.Object, [][2]int, error) { return o, blocks, nil }
	return &objectRead{open: open, visit: visit}
}

// logRead returns a read of those segments of a log object that overlap the time range (after, until].
func (c *ConsistentCut) logRead(n archive.Name, after, until causal.HLC, visit stateVisitor) *objectRead {
	open := func(ctx context.Context) (*archive.Object, [][2]int, error) {
		log, o, err := c.history.openLog(ctx, n)
		return o, blockRangesBetween(log.Segments, after, until), err
	}
	return &objectRead{open: open, visit: visit}
}

// readObjects runs the reads. It continues after a damaged block or object, and records the damage in
// c.damagedObjects.
func (c *ConsistentCut) readObjects(ctx context.Context, reads []*objectRead) error {
	err := c.bucket.decodeObjects(ctx, c.history, reads)
	for _, r := range reads {
		if c.history.cache.forgetIfDamaged(r.damage); !r.mayBeDamaged {
			_ = c.damagedObjects.recordIfDamaged(r.damage) // r.damage is nil or an *archive.DamagedError
		}
	}
	return err
}

// decodeObjects fetches the bucket's extents, and passes each to the next free decoder. The reads do not
// receive erased versions.
func (b Bucket) decodeObjects(ctx context.Context, h *History, reads []*objectRead) (err error) {
	if len(reads) == 0 {
		return nil
	}
	if b.erasures, err = b.ListErasures(ctx, h.store, h.key); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	group, ctx := errgroup.WithContext(ctx)
	extents := make(chan fetchedExtent[*objectRead])
	for range maxDecoders {
		group.Go(func() error {
			var decoder archive.BlockDecoder
			defer decoder.Close()
			for e := range extents {
				if err := b.decodeExtent(ctx, e, &decoder); err != nil {
					return err
				}
			}
			return nil
		})
	}
	group.Go(func() error {
		defer close(extents)
		plan := func(r *objectRead) ([]archive.Extent, error) { return b.planExtents(ctx, r) }
		for e := range fetchExtents(reads, plan, maxFetchedBytes, cancel) {
			select {
			case extents <- e:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		return ctx.Err()
	})
	return group.Wait()
}

// planExtents opens the object of r, and returns the extents that may hold the bucket's items.
func (b Bucket) planExtents(ctx context.Context, r *objectRead) (out []archive.Extent, err error) {
	o, blocks, err := r.open(ctx)
	switch {
	case err != nil || len(blocks) == 0:
		return nil, err
	case b.checksSuccessor():
		return o.Extents(blocks), nil
	case !b.sharesExtents:
		return o.BucketExtents(b.ID, blocks)
	}
	all, err := o.BucketExtents(b.ID, [][2]int{{0, o.NumBlocks()}})
	for _, e := range all {
		if e, ok := e.Narrow(blocks); ok {
			out = append(out, e)
		}
	}
	return out, err
}

func (b Bucket) decodeExtent(ctx context.Context, e fetchedExtent[*objectRead], decoder *archive.BlockDecoder) error {
	if e.err != nil {
		return e.source.tolerate(0, e.err)
	}
	for block := range e.Blocks() {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := e.source.tolerate(block, b.decodeBlock(e, block, decoder)); err != nil {
			return err
		}
	}
	return nil
}

// decodeBlock visits the bucket's items in one block.
func (b Bucket) decodeBlock(e fetchedExtent[*objectRead], block int, decoder *archive.BlockDecoder) error {
	for item, err := range e.Items(block, decoder) {
		if err == nil {
			err = b.checkSuccessor(item)
		}
		switch {
		case err != nil:
			return err
		case item.Bucket != b.ID:
			continue
		case len(item.Key) < 8:
			return &archive.DamagedError{Name: e.ObjectName(),
				Err: fmt.Errorf("an item key is too short (%d bytes)", len(item.Key))}
		case b.ItemKey != "" && b.ItemKey != string(item.Key),
			string(item.Key[:min(len(item.Key), len(b.KeyPrefix))]) != b.KeyPrefix:
			continue
		}
		state, stateErr := causal.DecodeState(slices.Clone(item.State))
		cutoff, keyErr := erasureCutoff(b.erasures, item)
		if err := cmp.Or(stateErr, keyErr); err != nil {
			return &archive.DamagedError{Name: e.ObjectName(), Err: err}
		}
		if cutoff != 0 {
			if state = eraseState(state, cutoff); len(state.Versions) == 0 {
				continue
			}
		}
		if err := e.source.visit(block, int(binary.BigEndian.Uint16(item.Key)), item.Key, state); err != nil {
			return err
		}
	}
	return nil
}

// tolerate returns err, the result of reading a block, unless the read continues after it.
func (r *objectRead) tolerate(block int, err error) error {
	switch {
	case err == nil, r.mayBeMissing && errors.Is(err, store.ErrNotFound):
		return nil
	case !isDamaged(err):
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.damage == nil || block < r.damagedBlock {
		r.damage, r.damagedBlock = err, block
	}
	return nil
}
