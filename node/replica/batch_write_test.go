package replica

import (
	"slices"
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
)

// Replicas compare these timestamps with their closed timestamp.
func TestBatchCarriesOldestNewTimestampOfEachState(t *testing.T) {
	var states []*coordinator.BatchItemState
	for i, superseded := range []bool{true, true, false, false, true, false} {
		version := causal.Version{Dot: causal.Dot{HLC: causal.HLC(i + 1)}}
		states = append(states, &coordinator.BatchItemState{Superseded: superseded, Version: version})
	}
	for policy, want := range map[causal.Policy][]uint64{causal.Siblings: {1, 4, 5}, causal.LastWriteWins: {3, 4, 6}} {
		if got := newWriteBatch(coordinator.BatchSettings{Policy: policy}, states).Timestamps; !slices.Equal(got, want) {
			t.Errorf("%v: got the timestamps %v, want %v", policy, got, want)
		}
	}
}
