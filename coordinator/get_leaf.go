package coordinator

import (
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator/quorum"
	"github.com/starling-db/starling/internal/protocol/leafhash"
	"github.com/starling-db/starling/ring"
)

// The first messages of a read let replicas answer with a Merkle leaf hash instead of a digest (see
// package leafhash). The quorum state machine never sees such an answer. If the hash equals the one that
// came with the state, it counts as that state's digest. Otherwise the replica is asked again.

// leafComparison is the state of a read's leaf hashes.
type leafComparison struct {
	// awaitsState is set until the first read of the state ends, or any read fails or is overdue.
	awaitsState bool
	// hash and digest came with the state.
	hash   leafhash.Hash
	digest causal.Digest
	// held lists the leaf hashes that have not been compared yet.
	held    []heldLeafHash
	heldBuf [1]heldLeafHash
}

type heldLeafHash struct {
	replica int
	hash    leafhash.Hash
}

// mayUseLeafHashes reports whether the first messages of a read should ask for leaf hashes.
func (r *inflightGet) mayUseLeafHashes(actions []quorum.Action) bool {
	return !r.req.Explain && r.req.lookup == nil && r.req.Policy != causal.Linear &&
		r.c.canCompareLeaves(r.pl, r.candidates, actions) && r.c.leafBreaker.Allow(r.req.Item.Bucket)
}

// canCompareLeaves reports whether a read's first messages go to several nearby owners of a partition
// that is not being rebalanced.
func (c *Coordinator) canCompareLeaves(pl *placement, candidates []readCandidate, actions []quorum.Action) bool {
	if len(actions) < 2 || pl.layoutOwnerSets != nil {
		return false
	}
	for _, a := range actions {
		if to := candidates[a.Replica]; to.isFallback() || c.isDistant(pl.epoch, to.node) {
			return false
		}
	}
	return true
}

// isDistant reports whether a second round trip to a node would take longer than the disk read that a
// leaf hash saves.
func (c *Coordinator) isDistant(epoch *ring.Epoch, id ring.NodeID) bool {
	return c.datacenterDistanceFunc(epoch)(id) != 0
}

// observe notes an answer to a read.
func (l *leafComparison) observe(ev *event) {
	switch {
	case ev.err != nil:
		l.awaitsState = false
	case ev.reply.IsLeafHashOnly:
		if l.held == nil {
			l.held = l.heldBuf[:0]
		}
		l.held = append(l.held, heldLeafHash{ev.replica, ev.reply.LeafHash})
	case ev.messageKind == quorum.ReadFull && l.hash.IsZero():
		l.awaitsState, l.hash, l.digest = false, ev.reply.LeafHash, ev.reply.Digest
	}
}

// compareLeafHashes resolves the held leaf hashes unless the state is still on its way, and returns the
// messages that the quorum state machine then requests. It asks for the missing digests itself, even if
// the client has its reply, because a stale replica that answers late must be repaired too.
func (r *inflightGet) compareLeafHashes() (actions []quorum.Action) {
	l := &r.leaves
	if l.awaitsState {
		return nil
	}
	for _, h := range l.held {
		confirmed := h.hash.Confirms(l.hash)
		r.c.recordLeafHash(r.req.Item.Bucket, confirmed)
		if confirmed {
			actions = append(actions, r.tally.RecordReply(h.replica, false, l.digest)...)
		} else {
			r.stopSlowTimer(h.replica)
			r.sendActions([]quorum.Action{{Kind: quorum.ReadDigest, Replica: h.replica}})
		}
	}
	l.held = l.held[:0]
	return actions
}

func (c *Coordinator) recordLeafHash(bucket uint64, confirmed bool) {
	c.leafBreaker.Record(bucket, confirmed)
	c.metrics.RecordLeafHash(confirmed)
}
