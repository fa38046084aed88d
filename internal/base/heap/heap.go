// Package heap tunes GOGC to keep a server's heap near its configured memory budget.
//
// By default, Go lets the heap grow to twice the live size. That wastes memory when most of the
// heap is long-lived caches and memtables. GOMEMLIMIT is no better: when a burst of requests pushes
// the live heap past the limit, garbage collection takes half of all CPU time.
package heap

import (
	"context"
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

const (
	// minGCPercent and maxGCPercent bound GOGC. The minimum keeps collections infrequent even when
	// the heap exceeds its target size. The maximum, Go's default, keeps a burst of allocations
	// from growing a small heap all the way to the target.
	minGCPercent, maxGCPercent = 25, 100
	// adjustInterval is how often GOGC is recomputed.
	adjustInterval = time.Second
)

// gcPercent returns the GOGC value that lets the heap grow from live bytes to target bytes before
// the next collection. The result is clamped to [minGCPercent, maxGCPercent].
func gcPercent(live, target uint64) int {
	if live == 0 || target >= live+live/100*maxGCPercent {
		return maxGCPercent
	}
	if target <= live {
		return minGCPercent
	}
	return max(minGCPercent, int((target-live)*100/live))
}

// gcPercentBeside is like gcPercent if external bytes of the target lie outside the heap. It allows as much
// garbage as if they were in the heap, so that collections are no more frequent.
func gcPercentBeside(external, live, target uint64) int {
	if live == 0 {
		return maxGCPercent
	}
	return int(min(uint64(gcPercent(live+external, target))*(live+external)/live, maxGCPercent))
}

// ConfiguredByEnv reports whether GOGC or GOMEMLIMIT is set in the environment.
func ConfiguredByEnv() bool { return os.Getenv("GOGC") != "" || os.Getenv("GOMEMLIMIT") != "" }

// CurrentGCPercent returns the GOGC value in effect, which is negative if GOGC is off.
func CurrentGCPercent() int {
	sample := []metrics.Sample{{Name: "/gc/gogc:percent"}}
	metrics.Read(sample)
	return int(sample[0].Value.Uint64())
}

// ServerGCPercent returns the GOGC value that a server uses once its live heap has reached the
// target size. If the environment configures the garbage collector, the server does not run
// RunGCTuner and keeps the current value. Otherwise RunGCTuner lowers GOGC to minGCPercent.
func ServerGCPercent() int {
	if ConfiguredByEnv() {
		return CurrentGCPercent()
	}
	return minGCPercent
}

// CollectIfNeeded runs a garbage collection if allocating size more bytes would take the heap above
// the soft memory limit. Without this call, large allocations can outpace the runtime's concurrent
// collector and exceed the limit, especially when CPU is scarce.
func CollectIfNeeded(size int64) {
	samples := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}, {Name: "/gc/gomemlimit:bytes"}}
	metrics.Read(samples)
	if samples[0].Value.Uint64()+uint64(size) > samples[1].Value.Uint64() {
		runtime.GC()
	}
}

// RunGCTuner keeps the heap, plus external bytes outside it, near target bytes until ctx is done, and then
// restores the original GOGC. The setting is process-wide, so only one RunGCTuner may run at a time.
func RunGCTuner(ctx context.Context, external uint64, target func() uint64) {
	original := debug.SetGCPercent(maxGCPercent)
	defer debug.SetGCPercent(original)
	current := maxGCPercent
	tick := time.NewTicker(adjustInterval)
	defer tick.Stop()
	sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	for {
		metrics.Read(sample)
		next := gcPercentBeside(external, sample[0].Value.Uint64(), target())
		// SetGCPercent briefly stops the world, so skip changes of 10% or less.
		if math.Abs(float64(next-current)) > float64(current)/10 {
			debug.SetGCPercent(next)
			current = next
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}
