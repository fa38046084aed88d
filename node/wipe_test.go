package node

import (
	"testing"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/ring"
)

func TestLeftPermanently(t *testing.T) {
	self, other := ring.NodeID{1}, ring.NodeID{2}
	for what, test := range map[string]struct {
		snap metadata.Snapshot
		want bool
	}{
		"no departed node":           {metadata.Snapshot{}, false},
		"another has":                {metadata.Snapshot{Departed: map[ring.NodeID]metadata.Departure{other: {HandedOffOrDead: true}}}, false},
		"it is still handing off":    {metadata.Snapshot{Departed: map[ring.NodeID]metadata.Departure{self: {}}}, false},
		"it has left":                {metadata.Snapshot{Departed: map[ring.NodeID]metadata.Departure{self: {HandedOffOrDead: true}}}, true},
		"its data was declared lost": {metadata.Snapshot{Departed: map[ring.NodeID]metadata.Departure{self: {HandedOffOrDead: true, DataLost: true}}}, false},
		"its join was aborted":       {metadata.Snapshot{AbortedJoins: map[ring.NodeID]metadata.Departure{self: {HandedOffOrDead: true}}}, false},
		"empty departure map":        {metadata.Snapshot{Departed: map[ring.NodeID]metadata.Departure{}}, false},
	} {
		if got := leftPermanently(&test.snap, self); got != test.want {
			t.Errorf("%s: %v", what, got)
		}
	}
}
