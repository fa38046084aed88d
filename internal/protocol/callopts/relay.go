package callopts

import (
	"context"
	"sync"
	"time"
)

// Relay connects a gateway's caller to the node. It carries the caller's promise through the Go client, and
// the node's Settle back. It is safe for concurrent use.
type Relay struct {
	// ExpiresMillis is the expiry that the caller has promised for its request IDs, in Unix milliseconds, or 0.
	ExpiresMillis int64
	// BeforeWait, if not nil, runs before the client outwaits its lost attempts. It may run several times, also concurrently.
	BeforeWait func()

	mu                       sync.Mutex
	timeMillis, offsetMillis int64
	receivedAt               time.Time
}

// WithRelay returns a context whose writes through a client.Gateway use r.
func WithRelay(ctx context.Context, r *Relay) context.Context {
	return With(ctx, func(o *Options) { o.Relay = r })
}

// RecordSettle stores the fields of a Settle message that has just arrived.
func (r *Relay) RecordSettle(timeMillis, offsetMillis int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.timeMillis, r.offsetMillis, r.receivedAt = timeMillis, offsetMillis, time.Now()
}

// Settle returns the fields of the latest Settle message, if there was one. It advances the time to the present,
// so that the caller does not repeat a wait that the gateway has finished.
func (r *Relay) Settle() (timeMillis, offsetMillis int64, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.receivedAt.IsZero() {
		return 0, 0, false
	}
	return r.timeMillis + time.Since(r.receivedAt).Milliseconds(), r.offsetMillis, true
}
