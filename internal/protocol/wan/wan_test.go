package wan

import (
	"testing"
	"time"

	"github.com/starling-db/starling/ring"
)

func TestAllowance(t *testing.T) {
	for roundTrip, want := range map[time.Duration]time.Duration{
		time.Millisecond: 0, 150 * time.Millisecond: 600 * time.Millisecond, time.Hour: 4 * time.Second,
	} {
		if got := Allowance(roundTrip); got != want {
			t.Errorf("Allowance(%v) = %v, want %v", roundTrip, got, want)
		}
	}
}

func TestCrosses(t *testing.T) {
	owners := []ring.NodeID{{0}, {1}, {2}, {3}, {4}}
	for level, needed := range map[int]byte{
		ring.LocalOne: 0, ring.LocalQuorum: 0, 1: 1, ring.Majority: 3, ring.EachQuorum: 5, ring.All: 5,
	} {
		for local := range byte(6) {
			got := Crosses(level, owners, func(id ring.NodeID) bool { return id[0] < local })
			if got != (local < needed) {
				t.Errorf("level %d with %d of 5 owners local: Crosses = %t", level, local, got)
			}
		}
	}
}
