package replica

import (
	"errors"

	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/storage"
)

var errNotCached = errors.New("not in memory")

// loadForRead sets reply to an item's state, digest or Merkle leaf hash. With cachedOnly, it returns
// errNotCached instead of blocking.
func (r *replica) loadForRead(
	key storage.Key, req *coordinator.ReadRequest, cachedOnly bool, reply *coordinator.ReadReply,
) (commit storage.Commit, err error) {
	if cachedOnly || req.WantsLeafHash {
		if commit, isCached := r.loadCached(key, req, reply); isCached {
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
		reply.Digest, unvoted, commit, err = r.store.StartGetDigest(key)
	default:
		unvoted, commit, err = r.loadState(key, req, reply)
	}
	// unvoted means that this replica stored the version without accepting it in a Paxos round.
	// Salt the digest so that it matches no other replica's and is not counted as a vote.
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
	key storage.Key, req *coordinator.ReadRequest, reply *coordinator.ReadReply,
) (_ storage.Commit, isCached bool) {
	item, isCached := r.store.GetCachedItem(key, req.DigestOnly)
	if isCached && req.WantsLeafHash && !req.DigestOnly && !item.IsHot {
		mark, _ := r.store.MarkLeaf(key)
		if item, isCached = r.store.GetCachedItem(key, false); isCached { // the hash covers only a later read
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
	key storage.Key, req *coordinator.ReadRequest, reply *coordinator.ReadReply,
) (unvoted bool, commit storage.Commit, err error) {
	var mark storage.LeafMark
	if req.WantsLeafHash {
		mark, _ = r.store.MarkLeaf(key) // the item's commit is at least as late
	}
	reply.State, unvoted, commit, err = r.store.StartGet(key, req.MaxBytes)
	reply.Digest = reply.State.Digest()
	// If this replica has lost the record without a change to the leaf, only a digest reveals it.
	if len(reply.State.Versions) > 0 {
		reply.LeafHash = mark.Hash()
	}
	return unvoted, commit, err
}
