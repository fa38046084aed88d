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
	// fsCallTimeout is how long one step (a short group of system calls) of a directory operation may
	// block.
	fsCallTimeout = 30 * time.Second
	// cancelGracePeriod is how long a canceled operation waits for its running system calls. On a
	// healthy file system they finish in that time, so the operation can clean up before it
	// returns.
	cancelGracePeriod = 250 * time.Millisecond
	// maxHungFSCalls limits the steps (see fsSession) that have timed out but are still blocked in a
	// system call. Once an archive directory has this many, new operations on it fail immediately.
	maxHungFSCalls = 32
)

// hungFSCalls counts, for each archive directory, the goroutines that timed out and are still
// blocked in a file system call. Each one occupies a thread. The count is global because callers
// reopen a store that has failed, which would reset a per-store count.
var hungFSCalls = counterMap{counts: make(map[string]int)}

type counterMap struct {
	mu     sync.Mutex
	counts map[string]int
}

func (c *counterMap) add(key string, delta int) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	n := c.counts[key] + delta
	if c.counts[key] = n; n == 0 {
		delete(c.counts, key)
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
	// cleanups run in reverse order when the session ends. They are registered with onClose.
	cleanups []func()
	// endErr is set once the session is closed or has stopped waiting for a blocked system call.
	// Later calls to do return it.
	endErr error
}

// do runs step in its own goroutine, and abandons it after s.timeout or when s.ctx is done.
func (s *fsSession) do(step func() error) error { return s.doWithTimeout(s.timeout, step) }

func (s *fsSession) doWithTimeout(timeout time.Duration, step func() error) error {
	if s.endErr != nil {
		return s.endErr
	}
	if err := s.ctx.Err(); err != nil {
		return err
	}
	return s.runStep(timeout, step)
}

// runStep runs step, a function that makes file system calls, in a new goroutine. If step outlasts
// the timeout, or the cancellation of s.ctx by cancelGracePeriod, runStep ends the session and
// returns ErrUnavailable. The goroutine then runs the cleanups when step returns.
func (s *fsSession) runStep(timeout time.Duration, step func() error) error {
	result, abandoned := make(chan error), make(chan struct{})
	go func() {
		err := step()
		select {
		case result <- err:
		case <-abandoned:
			s.cleanUp()
			hungFSCalls.add(s.root, -1)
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
			hungFSCalls.add(s.root, 1)
			close(abandoned)
			return s.endErr
		}
	}
}

// onClose registers f to run when the session ends. It may be called only from within a function
// that was passed to do or doWithTimeout.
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
		// Ignore a timeout here: a failed cleanup does not change the operation's result.
		_ = s.runStep(s.timeout, func() error { s.cleanUp(); return nil })
		s.endErr = fs.ErrClosed
	}
}
