package kv

import (
	"math"
	"testing"
)

func TestScanDensityEstimatesPartitions(t *testing.T) {
	for name, c := range map[string]struct {
		density     scanDensity
		wantedItems uint64
		want        int
	}{
		"no limit":          {scanDensity{1, 12}, 0, maxSurveyPartitions},
		"the largest limit": {scanDensity{2, 12}, math.MaxUint64, maxSurveyPartitions},
		"a distant limit":   {scanDensity{2, 2}, 1000, maxSurveyPartitions},
		"an exact multiple": {scanDensity{2, 24}, 72, 6},
		"a remainder":       {scanDensity{2, 24}, 73, 7},
		"the last item":     {scanDensity{1, 32}, 1, 1},
		"only tombstones":   {scanDensity{16, 0}, 1, 16},
		"nothing read":      {scanDensity{}, 100, 1},
	} {
		if got := c.density.partitionsFor(c.wantedItems); got != c.want {
			t.Errorf("%s: got %d partitions, want %d", name, got, c.want)
		}
	}
}
