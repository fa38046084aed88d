package sim

import (
	"testing"

	"github.com/starling-db/starling/test/long"
)

// TestResizing raises and lowers the replication factor of buckets during topology changes and
// faults. Majority quorums must keep their guarantees throughout.
func TestResizing(t *testing.T) {
	long.Test(t)
	runSeeds(t, min(*seeds, 5), func(p *Plan) bool { return len(p.Moves) > 0 }, (*Plan).Resizing)
}
