package storage

import (
	"context"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/register"
)

// Get returns an item's state, or the zero State if the item does not exist. Get waits for any
// pending commit on the item's lock stripe, so a power loss cannot undo the result. An undecodable
// record yields a *CorruptRecordError. The caller must not modify the values.
func (s *Store) Get(ctx context.Context, k Key) (causal.State, error) {
	if err := ctx.Err(); err != nil {
		return causal.State{}, err
	}
	state, _, c, err := s.StartGet(k, 0, register.Standing{})
	if err != nil {
		return causal.State{}, err
	}
	if err := c.Wait(ctx); err != nil {
		return causal.State{}, err
	}
	return state, nil
}

// StartGet is like Get, but does not wait: the caller must not expose the state until c is durable.
// StartGet returns *TooLargeError instead of loading a record larger than maxBytes; 0 means no
// limit. In a linearizable bucket, unvoted reports that the state does not count as this node's vote under the given
// standing of its partition, for example because it arrived through repair.
func (s *Store) StartGet(
	k Key, maxBytes int, standing register.Standing,
) (state causal.State, unvoted bool, c Commit, err error) {
	if err := k.Validate(); err != nil {
		return state, false, c, err
	}
	if err := s.engine.enterOp(); err != nil {
		return state, false, c, err
	}
	defer s.engine.ops.exit()
	r, c, err := s.items.readRecord(k, func(key []byte) ([]byte, error) { return s.engine.readUpTo(key, maxBytes) })
	return r.state, !r.countsAsVote(standing), c, err
}

// StartGetDigest is like StartGet, but returns only the digest of the state.
func (s *Store) StartGetDigest(k Key, standing register.Standing) (digest causal.Digest, unvoted bool, c Commit, err error) {
	if err := k.Validate(); err != nil {
		return digest, false, c, err
	}
	if err := s.engine.enterOp(); err != nil {
		return digest, false, c, err
	}
	defer s.engine.ops.exit()
	digest, unvoted, err = s.engine.cache.loadDigest(stripeIndex(k.Token), AppendKey(nil, k), standing, s.engine.viewSummary)
	return digest, unvoted, s.engine.pendingCommit(k), s.engine.trackCorruption(err)
}

// CachedItem is the result of GetCachedItem.
type CachedItem struct {
	State  causal.State
	Digest causal.Digest
	Commit Commit
	// IsHot reports that the cache has served the item recently, or that the item was overwritten.
	IsHot bool
}

// GetCachedItem is like StartGet, but uses only the item cache and also returns the digest. With digestOnly, the state
// is empty. ok is false if the item is not cached, or does not count as a vote.
func (s *Store) GetCachedItem(k Key, digestOnly bool, standing register.Standing) (item CachedItem, ok bool) {
	if k.Validate() != nil || s.engine.enterOp() != nil {
		return item, false
	}
	defer s.engine.ops.exit()
	key := AppendKey(make([]byte, 0, 128), k)
	ent, _, ok, isHot := s.engine.cache.getNotingReuse(stripeIndex(k.Token), key, digestOnly && !standing.HasVoidVotes())
	item = CachedItem{Digest: ent.digest, Commit: s.engine.pendingCommit(k), IsHot: isHot}
	if !ok || digestOnly {
		return item, ok && ent.countsAsVote(standing)
	}
	r, err := decodeItemInPlace(ent.key(), ent.value()) // key itself would escape to the heap
	item.State = r.state
	return item, err == nil && r.countsAsVote(standing)
}

// pendingCommit returns the last commit on k's lock stripe. Call it after reading k, and wait for
// the commit before exposing the data. A commit is registered before its writes become visible, so
// the wait covers every synced write that the read saw.
func (e *engine) pendingCommit(k Key) Commit {
	return Commit{engine: e, c: e.stripes[stripeIndex(k.Token)].lastSyncCommit.Load()}
}
