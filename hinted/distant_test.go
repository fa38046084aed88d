package hinted

import (
	"testing"

	"github.com/starling-db/starling/ring"
)

func TestBatchItems(t *testing.T) {
	for _, c := range []struct{ limit, size, wantBatches int }{{0, 10, 10}, {1024, 10, 1}, {1024, 16 << 10, 3}} {
		g := newReplayFixture(t, func(o *Options) { o.BatchItems = func(ring.NodeID) int { return c.limit } })
		g.addHints(peer, 600, c.size)
		pass := &replayPass{Replayer: New(g.opts), target: peer}
		pass.run(t.Context())
		if pass.err != nil || len(g.sendTimes) != c.wantBatches || g.pendingHints(peer) != 0 {
			t.Errorf("%+v: %d batches, %d hints left, error %v", c, len(g.sendTimes), g.pendingHints(peer), pass.err)
		}
	}
}
