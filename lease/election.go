package lease

import (
	"context"
	"errors"
	"iter"
	"sync"

	"github.com/starling-db/starling/client"
)

// Election has one of several programs lead. The leader is the program that has the lease of the election's name.
type Election struct {
	client *client.Client
	name   string
	opts   []Option

	mu   sync.Mutex
	held *Held // nil: this program has not led yet
}

// NewElection returns an election. All programs that take part use the same name and the same bucket. Options: as for Acquire.
func NewElection(c *client.Client, name string, opts ...Option) *Election {
	return &Election{client: c, name: name, opts: opts}
}

// Campaign waits until this program leads, or ctx ends. It leads until the context of the result ends, and has to stop what only a leader may do then. After that
// it can campaign again. Call it from one goroutine at a time.
func (e *Election) Campaign(ctx context.Context) (*Held, error) {
	held, err := Acquire(ctx, e.client, e.name, e.opts...)
	if err != nil {
		return nil, err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.held = held
	return held, nil
}

// Resign ends the leadership of this program, if it leads, so that another one can lead at once.
func (e *Election) Resign() error {
	e.mu.Lock()
	held := e.held
	e.held = nil
	e.mu.Unlock()
	if held == nil {
		return nil
	}
	return held.Release()
}

// Leader returns who leads, or nil if nobody does.
func (e *Election) Leader(ctx context.Context) (*Info, error) {
	s, err := newSpace(e.client, e.name, e.opts)
	if err != nil {
		return nil, err
	}
	return s.get(ctx)
}

// Observe returns who leads, and then each change of that: nil means that nobody does. Of leaders that follow each other quickly it may miss some. It goes on while
// nodes can't be reached. It ends when ctx does, or with an error that would not pass.
func (e *Election) Observe(ctx context.Context) iter.Seq2[*Info, error] {
	return func(yield func(*Info, error) bool) {
		s, err := newSpace(e.client, e.name, e.opts)
		if err != nil {
			yield(nil, err)
			return
		}
		if err := s.observe(ctx, func(i *Info) bool { return yield(i, nil) }); err != nil && ctx.Err() == nil {
			yield(nil, err)
		}
	}
}

// observe tells the holder of the lease whenever it changes, until told returns false.
func (s *space) observe(ctx context.Context, told func(*Info) bool) error {
	var (
		known client.Dot
		token uint64
	)
	news := true // even if nobody leads
	now, err := s.get(ctx)
	for {
		switch {
		case errors.Is(err, client.ErrUnknownBucket):
			err = s.create(ctx)
		case err == nil:
			known = client.Dot{}
			leader := uint64(0)
			if now != nil {
				known, leader = now.dot, now.Token
			}
			if (news || leader != token) && !told(now) {
				return nil
			}
			news, token = false, leader
		}
		if err != nil && (!passes(err) || !sleep(ctx, pause)) {
			return err
		}
		var v *client.Version
		if v, err = s.client.WaitChange(ctx, s.bucket, s.key(), known); err == nil {
			now = nil
			if v != nil {
				now = infoOf(s.name, v)
			}
		}
	}
}
