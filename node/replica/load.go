package replica

import (
	"errors"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/protocol/register"
	"github.com/starling-db/starling/storage"
)

var errNotCached = errors.New("not in memory")

// standingOf returns the standing under which a bucket's items are read, given the watermarks from before the read.
func (r *replica) standingOf(bucket uint64, w storage.Watermarks) register.Standing {
	if w.HasVoidVotes() { // this slows the caches down, which other buckets need not pay for
		if b, known := r.cluster.Snapshot().BucketByID(bucket); known && b.Policy != causal.Linear {
			return register.Standing{}
		}
	}
	return w.Standing
}

// loadForRead sets reply to an item's state, digest or Merkle leaf hash. With cachedOnly, it returns
// errNotCached instead of blocking.
func (r *replica) loadForRead(
	key storage.Key, standing register.Standing, req *coordinator.ReadRequest, cachedOnly bool, reply *coordinator.ReadReply,
) (commit storage.Commit, err error) {
	if cachedOnly || req.WantsLeafHash {
		if commit, isCached := r.loadCached(key, standing, req, reply); isCached {
			return commit, nil
		}
	}
	if req.WantsLeafHash && req.DigestOnly {
		mark, commit := r.store.MarkLeaf(key)
		if hash := mark.Hash(); !hash.IsZero() {
			reply.IsLeafHashOnly, reply.LeafHash = true, hash
			return commit, nil
		}
	}
	unvoted := false
	switch {
	case cachedOnly:
		return commit, errNotCached
	case req.DigestOnly:
		reply.Digest, unvoted, commit, err = r.store.StartGetDigest(key, standing)
	default:
		unvoted, commit, err = r.loadState(key, standing, req, reply)
	}
	// A version that is not this replica's Paxos vote gets a digest that matches no other replica's.
	if unvoted {
		reply.Digest = reply.Digest.Salted(r.self)
	}
	return commit, err
}

// loadCached sets reply to an item's cached state or digest.
//
// A hot item has no leaf hash. If another replica has only that to offer, the reader asks it for the
// digest, which it then caches. Further reads of the item then do not depend on its neighbors.
func (r *replica) loadCached(
	key storage.Key, standing register.Standing, req *coordinator.ReadRequest, reply *coordinator.ReadReply,
) (_ storage.Commit, isCached bool) {
	item, isCached := r.store.GetCachedItem(key, req.DigestOnly, standing)
	if isCached && req.WantsLeafHash && !req.DigestOnly && !item.IsHot {
		mark, _ := r.store.MarkLeaf(key)
		if item, isCached = r.store.GetCachedItem(key, false, standing); isCached { // the hash covers only a later read
			reply.LeafHash = mark.Hash()
		}
	}
	if isCached {
		reply.State, reply.Digest = item.State, item.Digest
	}
	return item.Commit, isCached
}

// loadState sets reply to an item's state, which it may read from the disk.
func (r *replica) loadState(
	key storage.Key, standing register.Standing, req *coordinator.ReadRequest, reply *coordinator.ReadReply,
) (unvoted bool, commit storage.Commit, err error) {
	var mark storage.LeafMark
	if req.WantsLeafHash {
		mark, _ = r.store.MarkLeaf(key) // the item's commit is at least as late
	}
	reply.State, unvoted, commit, err = r.store.StartGet(key, req.MaxBytes, standing)
	reply.Digest = reply.State.Digest()
	// If this replica has lost the record without a change to the leaf, only a digest reveals it.
	if len(reply.State.Versions) > 0 {
		reply.LeafHash = mark.Hash()
	}
	return unvoted, commit, err
}
