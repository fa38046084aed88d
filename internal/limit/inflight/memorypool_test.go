package inflight

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// freeBytes returns the number of unreserved bytes in the pool.
func freeBytes(r *MemoryPool) (left int64) {
	for left < r.capacity && r.sem.TryAcquire(1) {
		left++
	}
	r.sem.Release(left)
	return left
}

func mustGrow(t *testing.T, s *Reservation, r *MemoryPool, bytes int64) {
	t.Helper()
	if err := s.Grow(t.Context(), r, bytes); err != nil {
		t.Fatal(err)
	}
}

// Requests wait for enough free bytes and are served in FIFO order. A request that is larger than
// the pool gets the whole pool.
func TestReservationsWaitInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := NewMemoryPool(100)
		var a, b, c Reservation
		mustGrow(t, &a, r, 70)
		got := make(chan string, 2)
		go func() { mustGrow(t, &b, r, 1000); got <- "all" }()
		synctest.Wait()
		go func() { mustGrow(t, &c, r, 10); got <- "little" }()
		synctest.Wait()
		if len(got) > 0 {
			t.Fatalf("%s was admitted before the first reservation was released", <-got)
		}
		a.Release()
		if first := <-got; first != "all" {
			t.Errorf("%s came first", first)
		}
		b.Release()
		<-got
		if left := freeBytes(r); left != 90 {
			t.Errorf("%d bytes are left, want 90", left)
		}
		mustGrow(t, &c, r, 5) // a no-op: c already holds more
		c.Release()
		if left := freeBytes(r); left != 100 {
			t.Errorf("%d bytes are left at the end", left)
		}
	})
}

// A request that times out reserves nothing, and its error reports the requested size.
func TestReservationTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := NewMemoryPool(100)
		var a, b Reservation
		mustGrow(t, &a, r, 100)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err := b.Grow(ctx, r, 10)
		if over, ok := errors.AsType[*OverloadError](err); !ok || over.Kind != MemoryLimit || over.Requested != 10 {
			t.Errorf("error %v", err)
		}
		a.Release()
		if left := freeBytes(r); left != 100 {
			t.Errorf("%d bytes are left", left)
		}
	})
}

// Two requests that grow their reservations concurrently do not deadlock.
func TestConcurrentGrowDoesNotDeadlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := NewMemoryPool(100)
		var reservations [2]Reservation
		for i := range reservations {
			mustGrow(t, &reservations[i], r, 50)
		}
		var wg sync.WaitGroup
		for i := range reservations {
			wg.Go(func() {
				mustGrow(t, &reservations[i], r, 90)
				reservations[i].Release()
			})
		}
		wg.Wait()
	})
}

// Releasing a reservation while a Grow call is waiting leaks no bytes.
func TestReleaseDuringGrow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := NewMemoryPool(100)
		var a, b Reservation
		mustGrow(t, &a, r, 100)
		late := make(chan error)
		for range 2 {
			go func() { late <- b.Grow(t.Context(), r, 10) }()
		}
		synctest.Wait()
		b.Release()
		a.Release()
		for range 2 {
			if err := <-late; !errors.Is(err, ErrReservationFrozen) {
				t.Errorf("error %v", err)
			}
		}
		if left := freeBytes(r); left != 100 {
			t.Errorf("%d bytes are left", left)
		}
	})
}

// Concurrent reservations never exceed the pool's capacity, and every request makes progress.
func TestReservationsStayWithinPool(t *testing.T) {
	const limit = 1000
	r := NewMemoryPool(limit)
	var taken atomic.Int64
	var wg sync.WaitGroup
	for seed := range uint64(16) {
		wg.Go(func() {
			rng := rand.New(rand.NewPCG(seed, 1))
			for range 300 {
				var s Reservation
				for range 1 + rng.IntN(3) {
					mustGrow(t, &s, r, rng.Int64N(limit))
				}
				size := s.bytes
				if taken.Add(size) > limit {
					t.Error("the reservations exceed the pool's capacity")
				}
				taken.Add(-size)
				s.Release()
			}
		})
	}
	wg.Wait()
	if left := freeBytes(r); left != limit {
		t.Errorf("%d bytes are left at the end", left)
	}
}

// A request that grows its reservation already has data in memory, so it gets priority: at most one
// queued request is admitted before it.
func TestGrowingRequestSkipsQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pool := NewMemoryPool(100)
		admitted := make(chan *Reservation)
		wait := func(r *Reservation) {
			go func() { mustGrow(t, r, pool, 100); admitted <- r }()
			synctest.Wait()
		}
		var growing, other Reservation
		mustGrow(t, &growing, pool, 50)
		mustGrow(t, &other, pool, 1) // holds the queue still until the growing request has joined it
		queue := make([]Reservation, 3)
		for i := range queue {
			wait(&queue[i])
		}
		wait(&growing)
		other.Release()
		for i, want := range []*Reservation{&queue[0], &growing, &queue[1], &queue[2]} {
			got := <-admitted
			if got != want {
				t.Errorf("the wrong request was admitted in position %d", i)
			}
			got.Release()
		}
	})
}

func TestSetLimit(t *testing.T) {
	r := NewMemoryPool(100)
	var earlier, oversized Reservation
	mustGrow(t, &earlier, r, 60)
	r.SetLimit(50)
	earlier.Release()
	mustGrow(t, &oversized, r, 80) // runs alone
	r.SetLimit(100)
	oversized.Release()
	for limit, want := range map[int64]int{0: 1, 25: 2, 50: 5, 1000: 10} {
		r.SetLimit(limit)
		held, admitted := make([]Reservation, 20), 0
		for i := range held {
			if held[i].TryGrow(r, 4) && held[i].TryGrow(r, 10) {
				admitted++
			}
		}
		if admitted != want {
			t.Errorf("limit %d: admitted %d requests of 10 bytes, want %d", limit, admitted, want)
		}
		for i := range held {
			held[i].Release()
		}
	}
	if left := freeBytes(r); left != 100 {
		t.Errorf("%d bytes are left at the end", left)
	}
}
