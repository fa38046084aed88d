package inflight

import (
	"context"
	"errors"
	"math"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/semaphore"

	"github.com/starling-db/starling/internal/base/invariants"
)

// MemoryPool is a FIFO semaphore that limits the total memory of large requests. Small requests
// bypass the pool, so they never wait behind large ones.
type MemoryPool struct {
	capacity int64
	sem      *semaphore.Weighted
	// withheld is the part of capacity that SetLimit has taken away.
	withheld atomic.Int64
	// newRequestGate gives priority to requests that enlarge an existing reservation. New requests
	// must hold newRequestGate while they wait for sem, so at most one of them is in sem's queue. A
	// growing request skips newRequestGate. It needs priority because it gives up its reservation
	// while it waits, although its data stays in memory. If growing requests waited behind all new
	// requests, that unaccounted memory could grow without bound.
	newRequestGate *semaphore.Weighted
}

// NewMemoryPool returns a pool with the given capacity in bytes.
func NewMemoryPool(bytes int64) *MemoryPool {
	return &MemoryPool{capacity: bytes, sem: semaphore.NewWeighted(bytes), newRequestGate: semaphore.NewWeighted(1)}
}

// SetLimit changes the total size of the reservations that the pool admits, up to its capacity. It does
// not affect those that are already held or waiting.
func (r *MemoryPool) SetLimit(bytes int64) { r.withheld.Store(max(r.capacity-max(bytes, 1), 0)) }

// Limit returns the capacity, or the lower value that SetLimit has set.
func (r *MemoryPool) Limit() int64 { return r.capacity - r.withheld.Load() }

// weight returns the part of sem that a reservation takes. A lower limit makes reservations heavier. If it
// made sem smaller, a waiting request might never fit, and would block all behind it.
func (r *MemoryPool) weight(bytes int64) int64 {
	limit := r.Limit()
	if limit == r.capacity {
		return bytes
	}
	return int64(math.Ceil(min(float64(bytes)/float64(limit), 1) * float64(r.capacity)))
}

// Reservation is the memory that one request holds in a MemoryPool. The zero value holds no memory.
// It is safe for concurrent use.
type Reservation struct {
	mu       sync.Mutex
	pool     *MemoryPool
	bytes    int64
	weight   int64         // the part of pool.sem that is held
	growDone chan struct{} // non-nil while a goroutine waits for the pool; closed when that wait ends
	// frozen is set by Freeze and Release. A frozen reservation cannot grow.
	frozen bool
}

// ErrReservationFrozen is returned by Grow after Freeze or Release has been called.
var ErrReservationFrozen = errors.New("the request has already finished")

// Grow blocks until the reservation holds at least the given number of bytes, capped at the pool's
// capacity. Before it waits, Grow returns the currently reserved bytes to the pool, because
// requests that hold memory while waiting could deadlock. If ctx ends first, Grow returns an
// *OverloadError.
func (s *Reservation) Grow(ctx context.Context, pool *MemoryPool, bytes int64) error {
	return s.grow(ctx, pool, bytes, false)
}

// GrowWithPriority is like Grow, but overtakes all waiting new requests except the first. Because that
// one keeps its place, requests with priority cannot starve the others. The caller must bound the
// number of requests with priority.
func (s *Reservation) GrowWithPriority(ctx context.Context, pool *MemoryPool, bytes int64) error {
	return s.grow(ctx, pool, bytes, true)
}

func (s *Reservation) grow(ctx context.Context, pool *MemoryPool, bytes int64, hasPriority bool) error {
	bytes = min(bytes, pool.capacity)
	s.mu.Lock()
	defer s.mu.Unlock()
	for !s.frozen && s.bytes < bytes {
		if s.growDone == nil {
			return s.acquireLocked(ctx, pool, bytes, hasPriority)
		}
		other := s.growDone
		s.mu.Unlock()
		select {
		case <-other:
		case <-ctx.Done():
		}
		s.mu.Lock()
		if ctx.Err() != nil {
			return pool.overloadError(bytes)
		}
	}
	if s.frozen {
		return ErrReservationFrozen
	}
	return nil
}

// TryGrow is the non-blocking form of Grow. It reports whether it succeeded, and leaves the
// reservation unchanged on failure.
func (s *Reservation) TryGrow(pool *MemoryPool, bytes int64) bool {
	bytes = min(bytes, pool.capacity)
	s.mu.Lock()
	defer s.mu.Unlock()
	weight := max(pool.weight(bytes), s.weight)
	switch {
	case s.frozen || s.growDone != nil:
		return false
	case s.bytes >= bytes:
		return true
	case !pool.sem.TryAcquire(weight - s.weight):
		return false
	}
	if invariants.Enabled && s.bytes > 0 && s.pool != pool {
		invariants.Failf("a reservation of %d bytes grows in another pool", s.bytes)
	}
	s.pool, s.bytes, s.weight = pool, bytes, weight
	return true
}

// Bytes returns the size of the reservation.
func (s *Reservation) Bytes() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.bytes
}

// Waiting reports whether a Grow call is currently waiting for the pool.
func (s *Reservation) Waiting() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.growDone != nil
}

// acquireLocked replaces the reservation with one of the given size. s.mu must be held, and is
// released during the wait.
func (s *Reservation) acquireLocked(ctx context.Context, pool *MemoryPool, bytes int64, hasPriority bool) error {
	goesLast := s.bytes == 0 && !hasPriority
	s.releaseLocked()
	s.growDone = make(chan struct{})
	s.mu.Unlock()
	weight := pool.weight(bytes)
	err := pool.acquire(ctx, weight, goesLast)
	s.mu.Lock()
	close(s.growDone)
	s.growDone = nil
	if err != nil {
		return pool.overloadError(bytes)
	}
	s.pool, s.bytes, s.weight = pool, bytes, weight
	if s.frozen {
		s.releaseLocked()
		return ErrReservationFrozen
	}
	return nil
}

func (s *Reservation) releaseLocked() {
	if s.bytes > 0 {
		s.pool.sem.Release(s.weight)
		s.bytes, s.weight = 0, 0
	}
}

// Freeze prevents further growth but keeps the reservation until Release.
func (s *Reservation) Freeze() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.frozen = true
}

// Release returns the reserved memory to the pool and prevents further growth. It is idempotent.
func (s *Reservation) Release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.frozen = true
	s.releaseLocked()
}

func (r *MemoryPool) acquire(ctx context.Context, weight int64, goesLast bool) error {
	if goesLast {
		if err := r.newRequestGate.Acquire(ctx, 1); err != nil {
			return err
		}
		defer r.newRequestGate.Release(1)
	}
	return r.sem.Acquire(ctx, weight)
}

func (r *MemoryPool) overloadError(bytes int64) error {
	return &OverloadError{Kind: MemoryLimit, Limit: r.Limit(), Requested: bytes}
}
