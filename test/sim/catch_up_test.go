package sim

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	"github.com/starling-db/starling/storage"
)

// TestCatchUpLeavesBacklogToHandoff checks that anti-entropy compares no items while a node receives
// a backlog of hints, not even with the owner that holds none of them.
func TestCatchUpLeavesBacklogToHandoff(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const holder, other, target = 0, 1, 2
		var comparisons atomic.Int64
		count := func(m message) tapAction {
			if m.request.GetCompareItems() != nil {
				comparisons.Add(1)
			}
			return deliver
		}
		r := newScriptedClusterOfSize(t, 3, 0, count, func(c *cluster) {
			c.members[holder].cfg.HintRate = 4 << 10
		})
		targetID := storage.NodeID(r.c.runningNode(target).ID())
		r.c.stop(target)
		time.Sleep(20 * time.Second)

		state, _ := causal.Mint(causal.Siblings, causal.State{}, 1, causal.NewHLC(time.Now().UnixMilli(), 0),
			causal.Write{Value: make([]byte, 100)})
		merges := make([]storage.MergeRequest, 2500)
		for i := range merges {
			k := r.key("missed")
			k.Sort = fmt.Append(nil, i)
			merges[i] = storage.MergeRequest{Key: k, State: state, Group: 3, Sync: true}
		}
		r.must(errors.Join(r.store(other).Merge(t.Context(), merges)...))
		for i := range merges {
			merges[i].FallbackFor = targetID
		}
		r.must(errors.Join(r.store(holder).Merge(t.Context(), merges)...))
		time.Sleep(roundInterval) // a session may have started between the merges

		comparisons.Store(0)
		r.must(r.c.start(target))
		r.await("the backlog shrinks", 5*time.Minute, func() error {
			if stats := r.store(holder).HintStore().Stats(); len(stats) > 0 && stats[0].Items > 1500 {
				return fmt.Errorf("%d hints remain", stats[0].Items)
			}
			return nil
		})
		if n := comparisons.Load(); n > 0 {
			t.Errorf("anti-entropy compared %d pages of items during the handoff, want 0", n)
		}
		r.await("the watermarks pass the missed writes", 5*time.Minute, func() error {
			return r.checkWatermarksAtLeast(state.MaxHLC())
		})
	})
}
