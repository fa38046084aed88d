// Package inflight limits the number and total size of the requests that a node runs concurrently.
//
// A Gate immediately rejects requests that exceed its limits, because waiting requests would form a
// queue that no limit covers. A UserLimiter prevents one user from taking all of the capacity.
// Large requests are allowed to wait, because only a few fit in memory at once. Each of them
// acquires a Reservation from a MemoryPool.
package inflight

import (
	"fmt"
	"sync/atomic"
)

// Gate limits the number and total size of in-flight requests. It is lock-free and safe for
// concurrent use.
type Gate struct {
	maxRequests, maxBytes int64
	requests, bytes       atomic.Int64
}

// New returns a Gate with the given limits. A maxRequests of 0 or less rejects every request.
func New(maxRequests, maxBytes int64) *Gate {
	return &Gate{maxRequests: maxRequests, maxBytes: maxBytes}
}

// LimitKind identifies the limit that a request exceeded.
type LimitKind string

// The limits that an OverloadError can report.
const (
	// RequestLimit is the limit on the number of in-flight requests.
	RequestLimit LimitKind = "requests"
	// ByteLimit is the limit on the total size of in-flight requests.
	ByteLimit LimitKind = "bytes"
	// UserLimit is the limit on one user's in-flight requests.
	UserLimit LimitKind = "user"
	// MemoryLimit is the capacity of the memory pool for large requests.
	MemoryLimit LimitKind = "memory"
)

// OverloadError reports that a request was rejected without any effect. A later retry may succeed.
type OverloadError struct {
	Kind LimitKind
	// InUse is the current usage, Limit is the maximum, and Requested is the amount that the
	// request would have added.
	InUse, Limit, Requested int64
}

func (e *OverloadError) Error() string {
	switch e.Kind {
	case RequestLimit:
		return fmt.Sprintf("overloaded: the limit of %d requests in flight was reached; try again later", e.Limit)
	case UserLimit:
		return fmt.Sprintf(
			"overloaded: this user has %d requests in flight, and a single user may use at most half of the node's request limit; try again later",
			e.InUse)
	case MemoryLimit:
		return fmt.Sprintf(
			"overloaded: timed out waiting for %d bytes of memory held by other large requests; try again later",
			e.Requested)
	}
	return fmt.Sprintf(
		"overloaded: in-flight requests are using %d bytes of memory, and %d more bytes would exceed the limit of %d bytes; try again later",
		e.InUse, e.Requested, e.Limit)
}

// TryAcquire admits a request of the given size, or returns an *OverloadError without blocking. A
// negative size counts as 0. release returns the capacity and is idempotent.
func (g *Gate) TryAcquire(bytes int64) (release func(), err error) {
	bytes = max(bytes, 0)
	if used, ok := tryAdd(&g.requests, 1, g.maxRequests); !ok {
		return nil, &OverloadError{Kind: RequestLimit, InUse: used, Limit: g.maxRequests, Requested: 1}
	}
	if used, ok := tryAdd(&g.bytes, bytes, g.maxBytes); !ok {
		g.requests.Add(-1)
		return nil, &OverloadError{Kind: ByteLimit, InUse: used, Limit: g.maxBytes, Requested: bytes}
	}
	var released atomic.Bool
	return func() {
		if released.CompareAndSwap(false, true) {
			g.bytes.Add(-bytes)
			g.requests.Add(-1)
		}
	}, nil
}

// tryAdd adds n to counter unless the sum would exceed limit. It uses compare-and-swap, because
// adding first and then undoing would briefly exceed the limit and reject other requests
// needlessly.
func tryAdd(counter *atomic.Int64, n, limit int64) (used int64, ok bool) {
	for {
		used = counter.Load()
		if n > limit-used {
			return used, false
		}
		if counter.CompareAndSwap(used, used+n) {
			return used + n, true
		}
	}
}

// InFlight returns the number and total size of the admitted requests.
func (g *Gate) InFlight() (requests, bytes int64) { return g.requests.Load(), g.bytes.Load() }
