// Package leafhash lets a quorum read load its item on one replica only.
//
// Two replicas whose Merkle leaves have the same hash hold the same versions of every item in that
// leaf, and leaves are in memory. A replica that would have to load an item to compute its digest can
// therefore return the leaf's hash instead. Different hashes prove nothing, so the reader must then ask
// for the digest in a second round. See docs/internals/read-path.md.
//
// The package uses no I/O, clock or goroutines.
package leafhash

import "sync/atomic"

// Hash is the encoded hash of a Merkle leaf. The zero Hash stands for none.
type Hash [16]byte

// FromBytes returns the Hash in a message's field, or none if the field has another length.
func FromBytes(b []byte) Hash {
	if len(b) != len(Hash{}) {
		return Hash{}
	}
	return Hash(b)
}

// Bytes returns the value of a message's field, which aliases h. It is nil for none.
func (h *Hash) Bytes() []byte {
	if h.IsZero() {
		return nil
	}
	return h[:]
}

// IsZero reports whether there is no hash.
func (h Hash) IsZero() bool { return h == Hash{} }

// Confirms reports whether the replica that returned h holds the state that came with ofState.
func (h Hash) Confirms(ofState Hash) bool { return !h.IsZero() && h == ofState }

const (
	// A bucket's score rises if more than 30% of its leaf hashes need a second round.
	mismatchCost, matchCredit = 7, 3
	// Leaf hashes are off from offScore. maxScore bounds how long they stay off once leaves match again.
	offScore, maxScore = 256, 384
	// While leaf hashes are off, one in probeInterval reads still asks for them.
	probeInterval = 32

	slotBits = 8
)

// Breaker stops a reader from asking for the leaf hashes of buckets in which they often differ, as they
// do after an outage, or while owners purge tombstones from large leaves. Its size is fixed, so a few
// buckets may share their state. The zero value is ready for concurrent use.
type Breaker struct {
	slots [1 << slotBits]breakerSlot
}

type breakerSlot struct {
	score        atomic.Int32
	readsWhenOff atomic.Uint32
}

func (b *Breaker) slot(bucket uint64) *breakerSlot {
	const goldenRatio = 0x9e3779b97f4a7c15
	return &b.slots[bucket*goldenRatio>>(64-slotBits)]
}

// Allow reports whether the next read of a bucket should ask for leaf hashes.
func (b *Breaker) Allow(bucket uint64) bool {
	s := b.slot(bucket)
	return s.score.Load() < offScore || s.readsWhenOff.Add(1)%probeInterval == 0
}

// Record notes whether a leaf hash confirmed a read. Of concurrent calls, some may have no effect.
func (b *Breaker) Record(bucket uint64, confirmed bool) {
	s := b.slot(bucket)
	switch score := s.score.Load(); {
	case !confirmed:
		s.score.Store(min(score+mismatchCost, maxScore))
	case score > 0:
		s.score.Store(max(score-matchCredit, 0))
	}
}
