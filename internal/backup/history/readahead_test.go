package history

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// peakMeter records the highest value of a sum.
type peakMeter struct {
	mu        sync.Mutex
	sum, peak int64
}

func (m *peakMeter) add(n int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.sum += n
	m.peak = max(m.peak, m.sum)
}

func TestReadAheadKeepsOrderAndBounds(t *testing.T) {
	for name, c := range map[string]struct {
		sizes                []int64
		peakLoads, peakBytes int64
	}{
		"small loads":          {slices.Repeat([]int64{1, 2}, 100), maxReadAhead, maxReadAhead / 2 * 3},
		"large loads":          {slices.Repeat([]int64{30, 20}, 100), 4, 100},
		"loads over the bound": {[]int64{1, 500, 1, 500, 500, 1}, 1, 500},
	} {
		synctest.Test(t, func(t *testing.T) {
			var loads, bytes peakMeter
			r := readAhead[int64, int64]{maxBytes: 100, size: func(size int64) int64 { return size }}
			r.load = func(size int64) int64 {
				loads.add(1)
				bytes.add(size)
				time.Sleep(time.Duration(size))
				return size
			}
			var got []int64
			for size := range r.over(slices.Values(c.sizes)) {
				time.Sleep(time.Second)
				loads.add(-1)
				bytes.add(-size)
				got = append(got, size)
			}
			if !slices.Equal(got, c.sizes) {
				t.Errorf("%s: got the results %v", name, got)
			}
			if loads.peak != c.peakLoads || bytes.peak != c.peakBytes {
				t.Errorf("%s: up to %d loads and %d bytes, want %d and %d", name, loads.peak, bytes.peak, c.peakLoads, c.peakBytes)
			}
		})
	}
}

// The loads that the consumer does not reach hang here until they are aborted.
func TestReadAheadStopsItsLoads(t *testing.T) {
	for _, used := range []int{1, 3, 10} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			var started, running peakMeter
			r := readAhead[int, int]{abort: cancel, slowStart: true, load: func(i int) int {
				started.add(1)
				running.add(1)
				defer running.add(-1)
				if i > used {
					<-ctx.Done()
				}
				return i
			}}
			for i := range r.over(func(yield func(int) bool) {
				for i := 1; yield(i); i++ {
				}
			}) {
				if i == used {
					break
				}
			}
			if running.sum != 0 {
				t.Errorf("%d loads outlived the iteration", running.sum)
			}
			if started.sum >= 2*int64(used) {
				t.Errorf("%d loads were started for %d results", started.sum, used)
			}
		})
	}
}
