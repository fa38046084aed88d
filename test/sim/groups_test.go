package sim

import (
	"testing"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// minSeedsForGroups is the number of seeds from which TestSeeds checks its coverage of group commit. It
// must not exceed ci_seeds in scripts/test.
const minSeedsForGroups = 12

// checkGroupCoverage fails the test unless single writes were grouped, and faults made some leave their groups.
func checkGroupCoverage(t *testing.T, s Stats) {
	t.Helper()
	if want := 25 * s.Runs; s.Groups.Grouped < want {
		t.Errorf("%d single writes were grouped, want at least %d", s.Groups.Grouped, want)
	}
	for _, reason := range []string{"slow_replica", "replica_error"} {
		if s.Groups.Ungrouped[reason] == 0 {
			t.Errorf("no write left its group for the reason %s", reason)
		}
	}
}

// A rule on "Write" matches all writes, and one on "WriteBatch" only clients' batches.
func TestTapTreatsGroupsAsSingleWrites(t *testing.T) {
	for _, single := range []bool{true, false} {
		req := &pb.PeerRequest{Body: &pb.PeerRequest_WriteBatch{WriteBatch: &pb.WriteBatch{SingleWrites: single}}}
		m := message{kind: kindOf(req), request: req}
		var counts batchCounts
		counts.count(m)
		isCounted := counts.writes.Load() > 0
		if !m.hasKind("Write") || m.hasKind("WriteBatch") == single || isCounted == single {
			t.Errorf("with single_writes=%t, the kind is %s, and counted as a batch is %t", single, m.kind, isCounted)
		}
	}
}
