package sim

import (
	"testing"

	"github.com/starling-db/starling/test/long"
)

// TestReplicationFactorChanges raises and lowers the replication factor of buckets during topology
// changes and faults. Majority quorums must keep their guarantees throughout.
func TestReplicationFactorChanges(t *testing.T) {
	long.Test(t)
	runSeeds(t, min(*numSeedsFlag, 5), func(p *Plan) bool { return len(p.TopologyChanges) > 0 },
		(*Plan).AddReplicationChanges)
}
