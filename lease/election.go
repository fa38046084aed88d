package lease

import (
	"context"
	"errors"
	"iter"
	"slices"
	"sync"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/base/workers"
)

// Election elects one leader among several processes. The leader is the process that holds the
// lease with the election's name.
type Election struct {
	client *client.Client
	name   string
	opts   []Option
	// nextHolder replaces a Holder in opts that has resigned. Only Campaign uses it.
	nextHolder []Option

	mu        sync.Mutex
	heldLease *Held // nil before the first successful campaign and after Resign
}

// NewElection returns a handle to the named election. All participants must use the same name and
// bucket. It accepts the same options as [Acquire]. A [Holder] applies until it resigns, and later
// campaigns generate their own.
func NewElection(c *client.Client, name string, opts ...Option) *Election {
	return &Election{client: c, name: name, opts: opts}
}

// Campaign blocks until this process is elected or ctx is done. The process remains the leader
// until the returned lease's [Held.Context] is canceled. It must then stop acting as the leader,
// and may campaign again. Campaign must not be called concurrently on the same Election.
func (e *Election) Campaign(ctx context.Context) (*Held, error) {
	held, err := Acquire(ctx, e.client, e.name, slices.Concat(e.opts, e.nextHolder)...)
	if lost, ok := errors.AsType[*LostError](err); ok && lost.isHolderReused { // the Holder belongs to an earlier term
		var id client.RequestID
		if id, err = e.client.NewRequestID(); err == nil {
			e.nextHolder = []Option{Holder(id)}
			return e.Campaign(ctx)
		}
	}
	if err != nil {
		return nil, err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.heldLease = held
	return held, nil
}

// Resign gives up leadership, so that another candidate can be elected immediately. It does nothing
// if this process is not the leader.
func (e *Election) Resign() error {
	e.mu.Lock()
	held := e.heldLease
	e.heldLease = nil
	e.mu.Unlock()
	if held == nil {
		return nil
	}
	return held.Release()
}

// Leader returns the current leader, or nil if there is none.
func (e *Election) Leader(ctx context.Context) (*Info, error) {
	s, err := newLeaseStore(e.client, e.name, e.opts)
	if err != nil {
		return nil, err
	}
	return s.get(ctx)
}

// Observe returns an iterator that yields the current leader and then each change of leader. A nil
// value means that there is no leader. If leadership changes in quick succession, intermediate
// leaders may be skipped. Transient errors, such as unreachable nodes, are retried. The iterator
// stops when ctx is done, or after yielding a permanent error.
func (e *Election) Observe(ctx context.Context) iter.Seq2[*Info, error] {
	return func(yield func(*Info, error) bool) {
		s, err := newLeaseStore(e.client, e.name, e.opts)
		if err != nil {
			yield(nil, err)
			return
		}
		if err := s.observe(ctx, func(i *Info) bool { return yield(i, nil) }); err != nil && ctx.Err() == nil {
			yield(nil, err)
		}
	}
}

// observe passes the current holder and each later holder to the callback, until the callback
// returns false.
func (s *leaseStore) observe(ctx context.Context, notify func(*Info) bool) error {
	var (
		known client.Dot
		token uint64
	)
	first := true // always report the initial state, even without a leader
	current, err := s.get(ctx)
	for {
		switch {
		case errors.Is(err, client.ErrUnknownBucket):
			err = s.createBucket(ctx)
		case err == nil:
			known = client.Dot{}
			leader := uint64(0)
			if current != nil {
				known, leader = current.dot, current.Token
			}
			if (first || leader != token) && !notify(current) {
				return nil
			}
			first, token = false, leader
		}
		if err != nil && (!isTransient(err) || !workers.Sleep(ctx, retryDelay)) {
			return err
		}
		if first { // WaitChange would block while there is no leader
			current, err = s.get(ctx)
			continue
		}
		var v *client.Version
		if v, err = s.client.WaitChange(ctx, s.bucket, s.key(), known); err == nil {
			current = nil
			if v != nil {
				current = decodeInfo(s.name, v)
			}
		}
	}
}
