package membership

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// latencyWindowSize is the number of recent round-trip times from which the p95 latency is
	// computed.
	latencyWindowSize = 64
	// The p95 latency is recomputed after every samplesPerP95Update samples.
	samplesPerP95Update = 16
	// A new sample has a weight of 1/ewmaDivisor in the moving average.
	ewmaDivisor = 8
)

// latencyTracker tracks a node's recent round-trip times. Reads are lock-free.
type latencyTracker struct {
	ewma, p95Nanos atomic.Int64 // moving average and p95 in nanoseconds, or 0 if unknown

	mu            sync.Mutex
	recentSamples [latencyWindowSize]time.Duration // ring buffer of the latest samples
	numSamples    int
}

func (l *latencyTracker) smoothed() time.Duration { return time.Duration(l.ewma.Load()) }
func (l *latencyTracker) p95() time.Duration      { return time.Duration(l.p95Nanos.Load()) }

// add records a round-trip time. Non-positive values, as after a clock step, count as 1 ns.
func (l *latencyTracker) add(d time.Duration) {
	d = max(d, 1)
	l.mu.Lock()
	defer l.mu.Unlock()
	if mean := l.ewma.Load(); mean == 0 {
		l.ewma.Store(int64(d))
	} else {
		l.ewma.Store(max(mean+(int64(d)-mean)/ewmaDivisor, 1))
	}
	l.recentSamples[l.numSamples%latencyWindowSize] = d
	if l.numSamples++; l.numSamples%samplesPerP95Update == 0 {
		sorted := slices.Clone(l.recentSamples[:min(l.numSamples, latencyWindowSize)])
		slices.Sort(sorted)
		l.p95Nanos.Store(int64(sorted[(len(sorted)*95+99)/100-1]))
	}
}
