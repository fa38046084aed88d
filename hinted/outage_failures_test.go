package hinted

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/storage"
)

// Hints never expire. The target stays down for longer than the three-hour hint window of other
// stores, while the node with the hints restarts repeatedly. Stats must keep reporting the hints
// and their age, and all must be delivered when the target returns.
func TestHintsOutliveAnyOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newReplayFixture(t, nil)
		g.setDown(peer, true)
		first := time.Now()
		want := g.addHints(peer, 20, 10)
		for range 3 {
			g.startReplayer()
			advanceTime(90 * time.Minute)
			stats := g.store.HintStore().Stats()
			if len(stats) != 1 || stats[0].Target != storage.NodeID(peer) || stats[0].Items != 20 {
				t.Fatalf("after %v: %+v", time.Since(first), stats)
			}
			if oldest := time.UnixMilli(int64(stats[0].OldestCreatedAt.Millis())); oldest.Sub(first).Abs() > time.Second {
				t.Errorf("after %v the oldest hint dates from %v, want %v", time.Since(first), oldest, first)
			}
			g.stop()
			if err := g.store.Close(); err != nil {
				t.Fatal(err)
			}
			g.openStore()
			g.opts.Store = g.store.HintStore()
		}
		g.startReplayer()
		advanceTime(time.Minute)
		if got := g.deliveredTo(peer); len(got) != 0 {
			t.Fatalf("%d were sent to a target that is down", len(got))
		}
		g.setDown(peer, false)
		g.replayer.Wake(peer)
		advanceTime(time.Minute)
		if got := g.deliveredTo(peer); len(got) != len(want) || g.pendingHints(peer) != 0 {
			t.Errorf("the target accepted %d of %d, %d are left", len(got), len(want), g.pendingHints(peer))
		}
	})
}
