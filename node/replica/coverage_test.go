package replica

import (
	"testing"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/ring"
)

// For every numeric R and W that overlap, either a read reaches the majority that a restore waits for, or
// the owners that missed the restore must be excluded.
func TestOwnerThatMissedRestoreIsExcludedIfReadsRelyOnIt(t *testing.T) {
	for n := 1; n <= metadata.MaxReplicas; n++ {
		for r := 1; r <= n; r++ {
			for w := n - r + 1; w <= n; w++ {
				reachesMajority := r+n/2+1 > n
				if !reachesMajority && !needsMoreThanMajority(&metadata.Bucket{N: n, R: r, W: w}) {
					t.Errorf("N=%d R=%d W=%d: a read can miss the restore", n, r, w)
				}
			}
		}
	}
	for _, c := range []struct {
		r, w int
		want bool
	}{
		{ring.LocalQuorum, ring.LocalQuorum, true},
		{ring.LocalOne, ring.All, true},
		{2, ring.EachQuorum, true},
		{ring.EachQuorum, ring.LocalQuorum, false},
		{ring.Majority, ring.Majority, false},
		{ring.All, ring.All, false},
	} {
		if got := needsMoreThanMajority(&metadata.Bucket{N: 6, R: c.r, W: c.w}); got != c.want {
			t.Errorf("R=%d W=%d: got %t, want %t", c.r, c.w, got, c.want)
		}
	}
}
