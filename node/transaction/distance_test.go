package transaction

import (
	"testing"
	"time"
)

func TestMajorityAndFarthest(t *testing.T) {
	for name, c := range map[string]struct {
		trips              []time.Duration
		majority, farthest time.Duration
	}{
		"in the home":         {[]time.Duration{150, 0, 1, 160, 2}, 2, 160},
		"one home owner down": {[]time.Duration{150, 0, 1, 160}, 150, 160},
		"no majority":         {[]time.Duration{0, 1}, 0, 0},
	} {
		if majority, farthest := majorityAndFarthest(c.trips, 5); majority != c.majority || farthest != c.farthest {
			t.Errorf("%s: got %d and %d, want %d and %d", name, majority, farthest, c.majority, c.farthest)
		}
	}
}
