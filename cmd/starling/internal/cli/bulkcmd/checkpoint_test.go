package bulkcmd

import (
	"math/rand/v2"
	"testing"
)

// The checkpoint is the longest prefix of completed lines, in whatever order they complete. A line
// that is marked for retry ends the prefix.
func TestCheckpointTracker(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	for range 500 {
		const first, n = 10, 30
		tr := newCheckpointTracker(importCheckpoint{Line: first, Offset: 100, Failed: first / 3})
		state := make([]byte, n) // 0 pending, 1 completed, 2 marked for retry
		for _, i := range rnd.Perm(n)[:rnd.IntN(n+1)] {
			line := first + 1 + i
			if rnd.IntN(15) == 0 {
				state[i] = 2
				tr.markForRetry(line)
			} else {
				state[i] = 1
				tr.markComplete(line, completedLine{endOffset: int64(line * 10), failed: line%3 == 0})
			}
			want := first
			for want-first < n && state[want-first] == 1 {
				want++
			}
			if got := tr.position(); got != (importCheckpoint{Line: want, Offset: int64(want * 10), Failed: want / 3}) {
				t.Fatalf("got %+v, want line %d: %v", got, want, state)
			}
		}
	}
}
