package storage

import (
	"github.com/starling-db/starling/internal/protocol/leafhash"
	"github.com/starling-db/starling/internal/protocol/merkle"
	"github.com/starling-db/starling/internal/protocol/register"
)

// LeafMark is the hash of an item's Merkle leaf at one moment. See package leafhash, which also has a
// model of the rules in this file.
type LeafMark struct {
	hash       leafhash.Hash
	stripe     *stripe
	leafWrites uint64
}

// MarkLeaf returns the present state of the Merkle leaf of k. It never blocks. The caller must wait for
// c before it exposes the hash, and must not use it in a linearizable bucket, because a leaf does not
// show whether this node voted.
func (s *Store) MarkLeaf(k Key) (m LeafMark, c Commit) {
	if k.Validate() != nil {
		return m, c
	}
	return s.MarkLeafOfToken(k.Bucket, k.Token)
}

// MarkLeafOfToken is like MarkLeaf for all of a bucket's keys with the given token.
func (s *Store) MarkLeafOfToken(bucket, token uint64) (m LeafMark, c Commit) {
	e, k := s.engine, Key{Bucket: bucket, Token: token}
	if e.enterOp() != nil {
		return m, c
	}
	defer e.ops.exit()
	m.stripe = &e.stripes[stripeIndex(k.Token)]
	m.leafWrites = m.stripe.leafWrites.Load()
	leaf := e.merkleLeaves.get(leafID{k.Bucket, uint16(LeafOf(k.Token))})
	if m.leafWrites%2 == 0 && !s.mayLeavesOmitItems() {
		merkle.AppendHashes(m.hash[:0], leaf.Hash)
	}
	return m, e.pendingCommit(k)
}

// MarkVotedLeaf is like MarkLeafOfToken for a linearizable bucket. The mark has a hash only if every item in the leaf
// counts as a vote.
func (s *Store) MarkVotedLeaf(bucket, token uint64, standing register.Standing) (LeafMark, Commit) {
	m, c := s.MarkLeafOfToken(bucket, token)
	if m.stripe == nil || !m.stripe.hasOnlyVotes(standing) { // read after the leaf, so that it covers the leaf's items
		return LeafMark{}, c
	}
	return m, c
}

// mayLeavesOmitItems reports whether an item may be missing from its leaf. Leaves exclude quarantined
// items, and corrupt ones that the cache still serves.
func (s *Store) mayLeavesOmitItems() bool {
	damage := s.engine.corruptKeys
	return s.trees.NeedsRecount() || damage.sawCorruption.Load() || damage.mayHaveQuarantined.Load()
}

// Hash returns the leaf's hash, which covers any item that was read between MarkLeaf and this call. It
// returns none if a write may have changed the leaf meanwhile, or if the leaf is empty or unreliable.
//
// The leaf must be read before the item and checked after it. A hash from after the read could include a
// later write, so a replica with that write would confirm the stale item. An unchecked hash from before the
// read could omit a write that the item includes, so a replica without that write would confirm a version
// that only this one holds.
func (m LeafMark) Hash() leafhash.Hash {
	if m.stripe == nil || m.stripe.leafWrites.Load() != m.leafWrites {
		return leafhash.Hash{}
	}
	return m.hash
}

// beginLeafWrites invalidates the marks of the leaves that b is about to change. The caller must hold
// their latches.
func (e *engine) beginLeafWrites(b *batch) {
	for i := range b.leafChanges {
		e.stripes[b.leafChanges[i].stripe()].leafWrites.Or(1)
	}
}

// endLeafWrites must be called after b's leaves are published.
func (e *engine) endLeafWrites(b *batch) {
	for i := range b.leafChanges {
		if counter := &e.stripes[b.leafChanges[i].stripe()].leafWrites; counter.Load()%2 != 0 {
			counter.Add(1)
		}
	}
}
