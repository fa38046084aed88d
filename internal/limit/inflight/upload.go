package inflight

import (
	"errors"
	"sync"
	"time"
)

const (
	// An upload is stalled if one step takes longer than stepTimeout. A step is a fixed fraction of
	// the upload, because a sender that holds more memory must send faster.
	stepTimeout  = time.Second
	maxSteps     = 32
	minStepBytes = 64 << 10
	// contentionPollInterval is how often a stalled upload checks whether its memory is needed.
	contentionPollInterval = 100 * time.Millisecond
)

// ErrStalled is returned for an upload that was interrupted.
var ErrStalled = errors.New(
	"overloaded: the request arrived too slowly while other large requests were waiting for its memory; try again later")

// Contended reports whether a request is waiting for memory.
func (r *MemoryPool) Contended() bool {
	return !r.sem.TryAcquire(0) // the semaphore is FIFO, so this fails only if it has a queue
}

// Upload receives a request for which memory is already reserved. Its sender may be arbitrarily slow,
// but only while no other request needs that memory.
type Upload struct {
	// Size is the maximum number of bytes to receive.
	Size int
	// Contended reports whether other requests are waiting for the memory.
	Contended func() bool
	// Interrupt makes the current read and all later reads fail. It is called on another goroutine.
	Interrupt func()
}

// Receive calls read until it reports that it is done, or fails. Each call must receive the next n
// bytes, or the rest of the request if that is shorter. Receive returns ErrStalled if it has called
// Interrupt, even if all reads have succeeded.
func (u Upload) Receive(read func(n int) (done bool, err error)) (err error) {
	progress := make(chan struct{}, 1)
	var stalled bool
	var monitor sync.WaitGroup
	monitor.Go(func() { stalled = u.interruptIfStalled(progress) })
	for done := false; !done && err == nil; {
		done, err = read(max(minStepBytes, u.Size/maxSteps))
		select {
		case progress <- struct{}{}:
		default:
		}
	}
	close(progress)
	monitor.Wait()
	if stalled {
		return ErrStalled
	}
	return err
}

// interruptIfStalled runs until progress is closed or it has interrupted the upload.
func (u Upload) interruptIfStalled(progress <-chan struct{}) (interrupted bool) {
	ticker := time.NewTicker(contentionPollInterval)
	defer ticker.Stop()
	// Counting ticks, unlike reading the clock, does not blame the sender for a pause of this process.
	var waited time.Duration
	for waited < stepTimeout || !u.Contended() {
		select {
		case _, receiving := <-progress:
			if !receiving {
				return false
			}
			waited = 0
		case <-ticker.C:
			waited += contentionPollInterval
		}
	}
	u.Interrupt()
	return true
}
