package heap

import (
	"context"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"testing"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestGCPercent(t *testing.T) {
	const mib = 1 << 20
	for _, test := range []struct {
		live, target uint64
		want         int
	}{
		{0, 100 * mib, maxGCPercent},
		{1 * mib, 100 * mib, maxGCPercent},
		{50 * mib, 100 * mib, 100},
		{80 * mib, 100 * mib, 25},
		{100 * mib, 100 * mib, minGCPercent},
		{500 * mib, 100 * mib, minGCPercent},
		{1 << 61, 1 << 63, maxGCPercent},
		{50 * mib, 0, minGCPercent},
	} {
		if got := gcPercent(test.live, test.target); got != test.want {
			t.Errorf("%d of %d: %d, want %d", test.live, test.target, got, test.want)
		}
	}
}

func TestGCPercentBesideExternalMemory(t *testing.T) {
	for external, want := range map[uint64]int{0: 100, 600: 40, 1000: 50, 100_000: 100} {
		if got := gcPercentBeside(external, 1000, 2000); got != want {
			t.Errorf("%d external bytes: got %d, want %d", external, got, want)
		}
	}
}

var liveHeap [][]byte

// When the live heap approaches the target, RunGCTuner keeps the heap goal near the target. It
// restores the previous GC percent when it returns.
func TestTune(t *testing.T) {
	before := debug.SetGCPercent(100)
	defer debug.SetGCPercent(before)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		RunGCTuner(ctx, 8<<20, func() uint64 { return 72 << 20 })
	}()
	for range 48 {
		liveHeap = append(liveHeap, make([]byte, 1<<20))
	}
	defer func() { liveHeap = nil }()
	runtime.GC()
	goal := []metrics.Sample{{Name: "/gc/heap/goal:bytes"}}
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(50 * time.Millisecond) {
		runtime.GC()
		metrics.Read(goal)
		if g := goal[0].Value.Uint64(); g >= 60<<20 && g <= 72<<20 {
			break
		}
		if time.Now().After(deadline) {
			t.Fatalf("heap goal = %d bytes, want about 64 MiB", goal[0].Value.Uint64())
		}
	}
	cancel()
	<-done
	if p := debug.SetGCPercent(100); p != 100 {
		t.Errorf("GC percent after Tune = %d, want 100", p)
	}
}

func TestServerGCPercent(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	t.Setenv("GOMEMLIMIT", "")
	for gogc, want := range map[string]int{"": minGCPercent, "off": -1} {
		t.Setenv("GOGC", gogc)
		if got := ServerGCPercent(); got != want {
			t.Errorf("GOGC=%q: got %d, want %d", gogc, got, want)
		}
	}
}

func TestCollectIfNeededCollectsOnlyNearLimit(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(1 << 30))
	for size, want := range map[int64]uint32{1 << 20: 0, 1 << 30: 1} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		CollectIfNeeded(size)
		runtime.ReadMemStats(&after)
		if got := after.NumForcedGC - before.NumForcedGC; got != want {
			t.Errorf("making room for %d bytes ran %d collections, want %d", size, got, want)
		}
	}
}
