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
		tr := newCheckpointTracker(first, 100)
		state := make([]byte, n) // 0 pending, 1 completed, 2 marked for retry
		for _, i := range rnd.Perm(n)[:rnd.IntN(n+1)] {
			line := first + 1 + i
			if rnd.IntN(15) == 0 {
				state[i] = 2
				tr.markForRetry(line)
			} else {
				state[i] = 1
				tr.markComplete(line, int64(line*10))
			}
			want := first
			for want-first < n && state[want-first] == 1 {
				want++
			}
			if line, offset := tr.position(); line != want || offset != int64(want*10) {
				t.Fatalf("line %d, offset %d, want %d: %v", line, offset, want, state)
			}
		}
	}
}
