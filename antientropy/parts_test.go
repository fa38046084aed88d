package antientropy

import (
	"math"
	"slices"
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

// TestParsePartsChecksRange includes partition numbers that are negative as a 32-bit int.
func TestParsePartsChecksRange(t *testing.T) {
	layout, err := ring.Plan(ring.PlanInput{
		Members: []ring.Member{{ID: ring.NodeID{1}, Zone: "a", Weight: 1}}, Partitions: 4, Replicas: 1,
	})
	if err != nil {
		t.Fatal(err)
	}
	for partition, valid := range map[uint32]bool{3: true, 4: false, 1 << 31: false, math.MaxUint32: false} {
		_, err := PartitionsFromProto(ring.Genesis(layout), []*peerpb.Parts{{N: 1, Partitions: []uint32{partition}}})
		if (err == nil) != valid {
			t.Errorf("partition %d: got error %v, want valid = %t", partition, err, valid)
		}
	}
}

func TestTimesAsDeltas(t *testing.T) {
	times := []causal.HLC{1 << 60, 1 << 60, 0, causal.MaxHLC, 7, 7, 7}
	deltas := TimesToDeltas(times)
	if got := TimesFromDeltas(deltas, len(times)); !slices.Equal(got, times) || len(deltas) != 5 {
		t.Errorf("got %v from the deltas %v, want %v", got, deltas, times)
	}
	if got := TimesFromDeltas(nil, 2); !slices.Equal(got, []causal.HLC{0, 0}) {
		t.Errorf("got %v from no deltas, want zeros", got)
	}
}
