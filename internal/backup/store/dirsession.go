package store

import (
	"context"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"time"
)

const (
	// stepTimeout is how long one step (a short group of system calls) of a directory operation may
	// block.
	stepTimeout = 30 * time.Second
	// cancelGracePeriod is how long a canceled operation waits for its current step, so that it can
	// clean up after itself on a healthy file system.
	cancelGracePeriod = 250 * time.Millisecond
	// maxStuckSteps limits the steps (see fsSession) that have timed out but are still blocked in a
	// system call. Once an archive directory has this many, new operations on it fail immediately.
	maxStuckSteps = 32
)

// stuckSteps counts the abandoned steps that are still blocked, by root directory. Each one
// occupies a thread. The count is per process, because callers reopen a store that has failed.
var stuckSteps = counterMap{n: make(map[string]int)}

type counterMap struct {
	mu sync.Mutex
	n  map[string]int
}

func (c *counterMap) add(key string, delta int) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	n := c.n[key] + delta
	if c.n[key] = n; n == 0 {
		delete(c.n, key)
	}
	return n
}

// fsSession runs the system calls of one operation in steps. A step is a function that makes a few
// calls under one timeout. A call on a hung mount cannot be interrupted, so each step runs in its
// own goroutine, which the session abandons on timeout or cancellation. The abandoned goroutine
// releases the session's resources if its call ever returns. A step must therefore not use the
// caller's memory, and its results are valid only if it returned nil.
//
// A session is not safe for concurrent use.
type fsSession struct {
	ctx     context.Context
	root    string
	timeout time.Duration
	// cleanups run in reverse order when the session ends. Only steps append to them.
	cleanups []func()
	// endErr is set once the session is closed or abandoned, and is returned by later steps.
	endErr error
}

// do runs step in its own goroutine, and abandons it after s.timeout or when s.ctx is done.
func (s *fsSession) do(step func() error) error { return s.doWithin(s.timeout, step) }

func (s *fsSession) doWithin(timeout time.Duration, step func() error) error {
	if s.endErr != nil {
		return s.endErr
	}
	if err := s.ctx.Err(); err != nil {
		return err
	}
	return s.runStep(timeout, step)
}

func (s *fsSession) runStep(timeout time.Duration, step func() error) error {
	result, abandoned := make(chan error), make(chan struct{})
	go func() {
		err := step()
		select {
		case result <- err:
		case <-abandoned:
			s.cleanUp()
			stuckSteps.add(s.root, -1)
		}
	}()
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	for canceled := s.ctx.Done(); ; {
		select {
		case err := <-result:
			return err
		case <-canceled:
			canceled = nil
			timer.Reset(cancelGracePeriod)
		case <-timer.C:
			s.endErr = fmt.Errorf("%w: the file system did not respond within %v", ErrUnavailable, timeout)
			if err := s.ctx.Err(); err != nil {
				s.endErr = fmt.Errorf("%w: the file system did not respond: %w", ErrUnavailable, err)
			}
			stuckSteps.add(s.root, 1)
			close(abandoned)
			return s.endErr
		}
	}
}

// onClose registers a cleanup. It must be called from a step.
func (s *fsSession) onClose(f func()) { s.cleanups = append(s.cleanups, f) }

func (s *fsSession) cleanUp() {
	for _, f := range slices.Backward(s.cleanups) {
		f()
	}
	s.cleanups = nil
}

// close releases the session's resources, even if its context is done.
func (s *fsSession) close() {
	if s.endErr == nil {
		// The operation's outcome does not depend on its cleanup.
		_ = s.runStep(s.timeout, func() error { s.cleanUp(); return nil })
		s.endErr = fs.ErrClosed
	}
}
