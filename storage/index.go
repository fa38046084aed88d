package storage

import (
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/starling-db/starling/internal/index"
)

// IndexStore holds the node's secondary indexes. It stores their definitions itself, so writes
// maintain the entries from the moment that the store is open.
//
// Invariant: once an index is built, its entries are exactly the terms of the bucket's records. The
// only exception is a record that was corrupt, whose old entries remain until the next Scrub.
type IndexStore struct {
	engine *engine
	items  *itemTable
	// byBucket is immutable. It is replaced only under all item latches, so any latch keeps it stable.
	byBucket    atomic.Pointer[map[uint64][]*localIndex]
	numRepaired atomic.Uint64
}

// IndexID identifies a secondary index.
type IndexID struct{ Bucket, Index uint64 }

const indexKeySize = 1 + 8 + 8

func (id IndexID) key(kind byte) []byte {
	return slices.Clip(binary.BigEndian.AppendUint64(bucketPrefix(kind, id.Bucket), id.Index))
}

// ErrIndexNotBuilt means that the store lacks an index or has not finished building it.
var ErrIndexNotBuilt = errors.New("the node has not finished building the index")

type localIndex struct {
	id         IndexID
	definition *index.Definition
	prefix     []byte // of the entries' database keys
	// resumeAt is the range key at which the build continues, or nil once it has finished.
	resumeAt atomic.Pointer[[]byte]
}

func newLocalIndex(id IndexID, d *index.Definition) *localIndex {
	return &localIndex{id: id, definition: d, prefix: id.key(indexEntryPrefix)}
}

func (ix *localIndex) isBuilt() bool { return ix.resumeAt.Load() == nil }

// progress estimates the completed fraction of the build from its position on the ring.
func (ix *localIndex) progress() float64 {
	at := ix.resumeAt.Load()
	if at == nil {
		return 1
	}
	var token [4]byte
	copy(token[:], *at)
	return float64(binary.BigEndian.Uint32(token[:])) / (1 << 32)
}

// Indexes returns the secondary indexes.
func (s *Store) Indexes() *IndexStore { return &s.items.indexes }

func (is *IndexStore) all() map[uint64][]*localIndex {
	if m := is.byBucket.Load(); m != nil {
		return *m
	}
	return nil
}

func (is *IndexStore) find(id IndexID) *localIndex {
	for _, ix := range is.all()[id.Bucket] {
		if ix.id == id {
			return ix
		}
	}
	return nil
}

// Progress returns the build progress of every index, from 0 to 1. Only a built index has 1.
func (is *IndexStore) Progress() map[IndexID]float64 {
	out := map[IndexID]float64{}
	for _, indexes := range is.all() {
		for _, ix := range indexes {
			out[ix.id] = ix.progress()
		}
	}
	return out
}

// NumBuilding returns the number of indexes whose build has not finished.
func (is *IndexStore) NumBuilding() (n int) {
	for _, progress := range is.Progress() {
		if progress < 1 {
			n++
		}
	}
	return n
}

// Add durably creates an index without entries, which all later writes maintain. Unless the bucket
// is empty, the caller must then call BuildStep until the index is built.
func (is *IndexStore) Add(ctx context.Context, id IndexID, d *index.Definition) error {
	return is.replace(ctx, id, newLocalIndex(id, d))
}

// Drop durably deletes an index and its entries.
func (is *IndexStore) Drop(ctx context.Context, id IndexID) error { return is.replace(ctx, id, nil) }

// replace deletes the index id and adds next, unless it is nil.
func (is *IndexStore) replace(ctx context.Context, id IndexID, next *localIndex) error {
	all := LeafRange{Last: LeafCount - 1}.stripes()
	return is.engine.commitSync(ctx, func() (*commit, error) {
		b, prefix := is.engine.newBatch(), id.key(indexEntryPrefix)
		err := errors.Join(b.DeleteRange(prefix, prefixEnd(prefix), nil), b.Delete(id.key(indexStatePrefix), nil))
		indexes := slices.DeleteFunc(slices.Clone(is.all()[id.Bucket]), func(ix *localIndex) bool { return ix.id == id })
		if next != nil {
			indexes, err = append(indexes, next), errors.Join(err, is.stageNewIndex(b, next))
		}
		if err != nil {
			return nil, errors.Join(err, b.Close())
		}
		is.publish(id.Bucket, indexes) // first, so that Entries detects a concurrent drop
		return is.engine.apply(b, true, all...)
	}, all...)
}

func (is *IndexStore) stageNewIndex(b *batch, ix *localIndex) error {
	items := bucketPrefix(itemPrefix, ix.id.Bucket)
	hasItems, err := is.engine.hasKeys(items, prefixEnd(items))
	if hasItems {
		ix.resumeAt.Store(new([]byte))
	}
	return errors.Join(err, is.engine.upgradeFormat(indexAndLockDirFormat), ix.stageState(b, ix.resumeAt.Load()))
}

func (is *IndexStore) publish(bucket uint64, indexes []*localIndex) {
	next := map[uint64][]*localIndex{}
	maps.Copy(next, is.all())
	if next[bucket] = indexes; len(indexes) == 0 {
		delete(next, bucket)
	}
	is.byBucket.Store(&next)
}
