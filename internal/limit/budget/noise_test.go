package budget

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// lightLoad models a node that coordinates 50 requests per second. Most take 1 to 2 ms, and one in
// twelve also waits for the disk.
type lightLoad struct {
	*Budget
	random *rand.Rand
}

func newLightLoad(seed uint64) lightLoad {
	return lightLoad{New(Settings{RepairRate: 16 << 20, MaxSlowdown: 2, Now: time.Now}), rand.New(rand.NewPCG(seed, 0))}
}

// second simulates one second in which waits for the disk take slowdown times as long as usual. It
// returns the latencies.
func (l lightLoad) second(isRepairing bool, slowdown float64) (latencies []time.Duration) {
	for range targetSampleRequests {
		ms := 1 + l.random.Float64()
		if l.random.IntN(12) == 0 {
			ms += 6 * slowdown * l.random.ExpFloat64()
		}
		took := time.Duration(ms * float64(time.Millisecond))
		l.ObserveLatency(took)
		latencies = append(latencies, took)
	}
	l.repairRanSinceTick.Store(isRepairing)
	l.tick()
	return latencies
}

// If repair does not affect clients, their usual outliers do not hold it back, even on a node that
// had little time to measure a baseline. At best, 100 MiB take 15 s.
func TestOutliersDoNotStarveRepair(t *testing.T) {
	for _, idleSeconds := range []int{0, 1, 60} {
		var took []int
		for seed := range uint64(200) {
			l := newLightLoad(seed)
			for range idleSeconds {
				l.second(false, 1)
			}
			seconds := 0
			for left := float64(100 << 20); left > 0; seconds++ {
				l.second(true, 1)
				left -= l.RepairRate()
			}
			took = append(took, seconds)
		}
		slices.Sort(took)
		if median, longest := took[len(took)/2], took[len(took)-1]; median > 20 || longest > 120 {
			t.Errorf("after %d idle seconds, repair takes %d s in the median, and up to %d s", idleSeconds, median, longest)
		}
	}
}

// If the tail grows with the repair rate, the throttle keeps it within the allowed slowdown.
func TestThrottleProtectsLightLoad(t *testing.T) {
	p99 := func(latencies []time.Duration) time.Duration {
		slices.Sort(latencies)
		return latencies[len(latencies)*99/100]
	}
	var healthy, repairing []time.Duration
	for seed := range uint64(20) {
		l := newLightLoad(seed)
		for range 60 {
			healthy = append(healthy, l.second(false, 1)...)
		}
		for range 300 {
			repairing = append(repairing, l.second(true, 1+l.RepairRate()/(2<<20))...)
		}
	}
	if got, usual := p99(repairing), p99(healthy); got > 2*usual {
		t.Errorf("p99 rose from %v to %v", usual, got)
	}
}
