package storage

import (
	"sync/atomic"

	"github.com/starling-db/starling/internal/base/workers"
)

// opTracker counts in-flight operations and rejects new ones once it is closed. It ensures that
// nothing uses Pebble after Close.
type opTracker struct {
	inFlight *atomic.Int64 // number of in-flight operations, plus the trackerClosedBit bit
	drained  chan struct{} // signaled once the tracker is closed and no operation is in flight
}

// trackerClosedBit is the bit of opTracker.inFlight that close sets.
const trackerClosedBit = 1 << 62

func newOpTracker() opTracker {
	return opTracker{inFlight: new(atomic.Int64), drained: make(chan struct{}, 1)}
}

// enter registers an operation, or returns ErrClosed. On success, the caller must call exit.
func (g opTracker) enter() error {
	if g.inFlight.Add(1)&trackerClosedBit != 0 {
		g.exit()
		return ErrClosed
	}
	return nil
}

func (g opTracker) exit() {
	if g.inFlight.Add(-1) == trackerClosedBit {
		// The tracker is closed and no operation is in flight. Each rejected call to enter also
		// calls exit, so this branch can run many times. Notify drops the extra signals.
		workers.Notify(g.drained)
	}
}

// close rejects new operations and waits for in-flight ones to finish. It returns false if the
// tracker was already closed.
func (g opTracker) close() bool {
	for {
		n := g.inFlight.Load()
		if n&trackerClosedBit != 0 {
			return false
		}
		if g.inFlight.CompareAndSwap(n, n|trackerClosedBit) {
			if n > 0 {
				<-g.drained
			}
			return true
		}
	}
}
