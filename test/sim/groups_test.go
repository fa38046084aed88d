package sim

import (
	"testing"

	"github.com/starling-db/starling/internal/peerpb"
)

// A rule on "Write" matches all writes, and one on "WriteBatch" only clients' batches.
func TestTapTreatsGroupsAsSingleWrites(t *testing.T) {
	for _, single := range []bool{true, false} {
		req := &peerpb.PeerRequest{
			Body: &peerpb.PeerRequest_WriteBatch{WriteBatch: &peerpb.WriteBatch{SingleWrites: single}},
		}
		m := message{kind: kindOf(req), request: req}
		var counts batchCounts
		counts.count(m)
		isCounted := counts.writes.Load() > 0
		if !m.hasKind("Write") || m.hasKind("WriteBatch") == single || isCounted == single {
			t.Errorf("with single_writes=%t, the kind is %s, and counted as a batch is %t", single, m.kind, isCounted)
		}
	}
}
