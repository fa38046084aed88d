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
	// ConnectionBytes optionally returns how many bytes have arrived on the request's connection. It
	// reveals the progress of a single long read, for a transport on which each read can cost a round
	// trip. It is called on another goroutine.
	ConnectionBytes func() int64
}

func (u Upload) stepBytes() int { return max(minStepBytes, u.Size/maxSteps) }

// Receive calls read until it reports that it is done, or fails. Each call must receive the next n
// bytes, or the rest of the request if that is shorter. Receive returns ErrStalled if it has called
// Interrupt, even if all reads have succeeded.
func (u Upload) Receive(read func(n int) (done bool, err error)) (err error) {
	readBytes := u.stepBytes()
	if u.ConnectionBytes != nil {
		readBytes = u.Size
	}
	progress := make(chan struct{}, 1)
	var stalled bool
	var monitor sync.WaitGroup
	monitor.Go(func() { stalled = u.interruptIfStalled(progress) })
	for done := false; !done && err == nil; {
		done, err = read(readBytes)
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
	var waited, total time.Duration
	stepArrived := u.watchConnection()
	for waited < stepTimeout || !u.Contended() {
		select {
		case _, receiving := <-progress:
			if !receiving {
				return false
			}
			waited = 0
		case <-ticker.C:
			waited += contentionPollInterval
			total += contentionPollInterval
			// The bytes may belong to other requests, so they count only while this one could be on time.
			if total <= maxSteps*stepTimeout && stepArrived() {
				waited = 0
			}
		}
	}
	u.Interrupt()
	return true
}

// watchConnection returns a function that reports whether the connection has delivered another step.
func (u Upload) watchConnection() func() bool {
	if u.ConnectionBytes == nil {
		return func() bool { return false }
	}
	start := u.ConnectionBytes()
	return func() bool {
		now := u.ConnectionBytes()
		if now-start < int64(u.stepBytes()) {
			return false
		}
		start = now
		return true
	}
}
