package inflight

import (
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"testing"
)

func TestGateEnforcesLimits(t *testing.T) {
	g := New(3, 100)
	a, err := g.TryAcquire(60)
	if err != nil {
		t.Fatal(err)
	}
	_, err = g.TryAcquire(41)
	var over *OverloadError
	if !errors.As(err, &over) || *over != (OverloadError{Kind: ByteLimit, InUse: 60, Limit: 100, Requested: 41}) {
		t.Fatalf("41 bytes more: %v", err)
	}
	if n, bytes := g.InFlight(); n != 1 || bytes != 60 {
		t.Fatalf("a refused request left %d, %d", n, bytes)
	}
	b, err := g.TryAcquire(40)
	if err != nil {
		t.Fatal(err)
	}
	c, err := g.TryAcquire(-5)
	if err != nil {
		t.Fatal(err)
	}
	if _, err = g.TryAcquire(0); !errors.As(err, &over) || over.Kind != RequestLimit {
		t.Fatalf("a fourth request: %v", err)
	}
	if _, err = g.TryAcquire(math.MaxInt64); err == nil {
		t.Fatal("a request for MaxInt64 bytes was admitted")
	}
	for range 2 {
		a()
		b()
		c()
	}
	if n, bytes := g.InFlight(); n != 0 || bytes != 0 {
		t.Fatalf("%d requests and %d bytes still in flight", n, bytes)
	}
}

func TestClosedGate(t *testing.T) {
	if _, err := New(0, 100).TryAcquire(1); err == nil {
		t.Error("a gate with a request limit of 0 admitted a request")
	}
	if _, err := New(1, -1).TryAcquire(0); err == nil {
		t.Error("a gate with a negative byte limit admitted a request")
	}
}

func TestConcurrentRequestsStayWithinBounds(t *testing.T) {
	const maxRequests, size = 8, 10
	g := New(maxRequests, maxRequests*size)
	var inFlight, admitted atomic.Int64
	var wg sync.WaitGroup
	for range 32 {
		wg.Go(func() {
			for range 2000 {
				release, err := g.TryAcquire(size)
				if err != nil {
					continue
				}
				admitted.Add(1)
				if inFlight.Add(1) > maxRequests {
					t.Error("too many requests in flight")
				}
				inFlight.Add(-1)
				release()
			}
		})
	}
	wg.Wait()
	if n, bytes := g.InFlight(); n != 0 || bytes != 0 || admitted.Load() == 0 {
		t.Errorf("%d requests and %d bytes still in flight, %d admitted", n, bytes, admitted.Load())
	}
}

func BenchmarkTryAcquire(b *testing.B) {
	g := New(1<<20, 1<<40)
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			if release, err := g.TryAcquire(100); err == nil {
				release()
			}
		}
	})
}
