package backoff

import (
	"math"
	"testing"
	"time"
)

func TestDelay(t *testing.T) {
	p := Policy{Min: 3, Max: 25}
	for n, want := range map[int]time.Duration{-1: 3, 0: 3, 1: 6, 3: 24, 4: 25, 62: 25, 64: 25, math.MaxInt: 25} {
		if got := p.Delay(n); got != want {
			t.Errorf("Delay(%d) = %d, want %d", n, got, want)
		}
	}
}

func TestSequence(t *testing.T) {
	s := Policy{Min: 3, Max: 20}.Start()
	for range 2 {
		for i, want := range []time.Duration{3, 6, 12, 20, 20} {
			if got := s.Next(); got != want {
				t.Errorf("delay %d is %d, want %d", i, got, want)
			}
		}
		s.Reset()
	}
}

func TestJitterRange(t *testing.T) {
	for _, test := range []struct {
		name         string
		jitter       func(time.Duration, uint64) time.Duration
		d, low, high time.Duration
	}{
		{"full", FullJitter, 10, 1, 10},
		{"equal", EqualJitter, 10, 6, 10},
		{"equal, smallest delay", EqualJitter, 1, 1, 1},
		{"centered", CenteredJitter, 10, 6, 15},
	} {
		low, high := time.Duration(math.MaxInt64), time.Duration(0)
		for i := range uint64(100) {
			d := test.jitter(test.d, math.MaxUint64-i)
			low, high = min(low, d), max(high, d)
		}
		if low != test.low || high != test.high {
			t.Errorf("%s: range is [%d, %d], want [%d, %d]", test.name, low, high, test.low, test.high)
		}
	}
}
