package inflight

import (
	"hash/maphash"
	"sync/atomic"
	"time"
)

// UserLimiter prevents one user from monopolizing a node: under contention, each user may use at
// most half of a concurrency limit. A request costs one hash and two atomic additions. It is
// lock-free and safe for concurrent use.
type UserLimiter struct {
	seed maphash.Seed
	// stripes holds the in-flight counts, indexed by a hash of the user name. Users whose names
	// collide share a limit. The seed is random, so collisions differ between nodes.
	stripes [numStripes]stripe
	// lastContentionNanos is when users last competed for capacity, in Unix nanoseconds. It is
	// updated when the overloaded node rejects a request from a user who holds less than half of
	// the concurrency limit, which means that other users hold the rest.
	lastContentionNanos atomic.Int64
}

const (
	numStripes = 1024
	// contentionWindow is how long per-user limits are enforced after the last sign of contention
	// (see lastContentionNanos).
	contentionWindow = 10 * time.Second
)

// stripe counts, by request kind, the in-flight requests of the users whose names hash to it.
type stripe struct {
	inFlight [numKinds]atomic.Int64
	_        [64 - 8*numKinds]byte // pad to a cache line to avoid false sharing
}

// RequestKind is a class of requests that is limited separately.
type RequestKind uint8

// Request kinds. ShortRequest is a small single-item request, Streaming is a scan, and LongRequest
// is any request that fits no other kind. Streaming, ChangeFeed and WaitChange requests can hold
// their slots indefinitely, so the per-user limit applies to them even without contention.
const (
	ShortRequest RequestKind = iota
	LongRequest
	Streaming
	ChangeFeed    // a stream of a bucket's changes
	WaitChange    // a long poll that waits for one item to change
	RemoteRequest // a small single-item request that waits for another datacenter
	numKinds
)

// NewUserLimiter returns a limiter with no requests in flight.
func NewUserLimiter() *UserLimiter { return &UserLimiter{seed: maphash.MakeSeed()} }

// UserSlot is an in-flight request that counts against its user's limit. The methods of the zero
// value do nothing.
type UserSlot struct {
	limiter *UserLimiter
	count   *atomic.Int64
}

// Acquire counts a request against user's limit, or returns an *OverloadError. limit returns the
// node's concurrency limit for the kind. The caller must end the slot with either Release or
// ReleaseRejected.
func (s *UserLimiter) Acquire(user string, kind RequestKind, limit func() int, now time.Time) (UserSlot, error) {
	count := &s.stripes[maphash.String(s.seed, user)%numStripes].inFlight[kind]
	running := count.Add(1)
	if kind >= Streaming || now.UnixNano()-s.lastContentionNanos.Load() < int64(contentionWindow) {
		if half := int64(max(1, limit()/2)); running > half {
			count.Add(-1)
			return UserSlot{}, &OverloadError{Kind: UserLimit, InUse: running - 1, Limit: half, Requested: 1}
		}
	}
	return UserSlot{s, count}, nil
}

// ReleaseRejected releases the slot of a request that passed Acquire but was then rejected because
// the node is overloaded. If this user holds less than half of the node's limit, other users are
// taking most of the capacity. Per-user limits are then enforced for the next contentionWindow.
// limit returns the node's concurrency limit, as in Acquire.
func (t UserSlot) ReleaseRejected(limit func() int, now time.Time) {
	if t.limiter != nil && t.count.Add(-1) < int64(max(1, limit()/2)) {
		t.limiter.lastContentionNanos.Store(now.UnixNano())
	}
}

// Release releases the slot of a completed request.
func (t UserSlot) Release() {
	if t.limiter != nil {
		t.count.Add(-1)
	}
}
