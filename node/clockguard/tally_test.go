package clockguard

import (
	"testing"
	"time"
)

func TestTally(t *testing.T) {
	// Each letter is a node's clock: correct, ahead, behind or far behind. A capital is an unconfirmed
	// jump.
	offsets := map[rune]time.Duration{'a': time.Hour, 'A': time.Hour, 'b': -time.Hour, 'B': -time.Hour, 'f': -2 * time.Hour}
	for _, tc := range []struct{ clocks, stops, confirms string }{
		{"A", "-", "x"},
		{"AAAA", "----", "xxxx"},
		{"cca", "--x", "xx-"},
		{"ccB", "--x", "xx-"},
		{"caa", "x--", "-xx"},
		{"cA", "-x", "--"},
		{"ccAA", "--xx", "----"},
		{"ccBB", "--xx", "----"},
		{"ccaA", "--xx", "----"},
		{"ccaa", "--xx", "----"},
		{"ccbb", "xx--", "----"},
		{"ccab", "--xx", "----"},
		{"ccbf", "--xx", "----"},
		{"AABB", "xxxx", "----"},
	} {
		for self, own := range tc.clocks {
			votes := tally{maxOffset: time.Second}
			for peer, clock := range tc.clocks {
				if peer != self {
					votes.add(reading{ahead: offsets[clock] - offsets[own], suspect: clock < 'a'})
				}
			}
			if got := votes.mustStop(own < 'a'); got != (tc.stops[self] == 'x') {
				t.Errorf("%s: node %d stops: %v", tc.clocks, self, got)
			}
			if got := votes.confirms(len(tc.clocks) - 1); got != (tc.confirms[self] == 'x') {
				t.Errorf("%s: node %d confirms: %v", tc.clocks, self, got)
			}
		}
	}
}
