package sim

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	"github.com/starling-db/starling/storage"
)

// TestChangedHintIsSentAgain updates an item on a fallback while its handoff is in flight. The hint
// must be retained until the owner also has the new version.
func TestChangedHintIsSentAgain(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := new(switchableTap)
		r := newScriptedCluster(t, 0, w.dispatch, func(c *cluster) {
			for _, m := range c.members {
				m.cfg.RepairInterval = 0 // anti-entropy would mask the bug
			}
		})
		k := r.key("item")
		owners := r.owners(k)
		owner, fallback := owners[0],
			slices.IndexFunc(r.activeNodes(), func(i int) bool { return !slices.Contains(owners, i) })
		var state causal.State
		storeHint := func(value string) {
			h := max(r.store(fallback).WatermarkStore().ClosedTimestamp(), state.MaxHLC()) + 1
			state, _ = causal.Mint(causal.Siblings, state, 1, h, causal.Write{Value: []byte(value)})
			errs, _ := r.store(fallback).StartMerge(context.Background(), []storage.MergeRequest{{
				Key: k, State: state, FallbackFor: storage.NodeID(r.c.runningNode(owner).ID()), Group: 3, Sync: true,
			}})
			r.must(errs[0])
		}
		var once sync.Once
		w.set(func(m message) tapAction {
			if m.request.GetHandoff() != nil && m.from == hostID(fallback) {
				once.Do(func() { storeHint("second") })
			}
			return deliver
		})
		storeHint("first")
		r.await("the owner has both writes", twoRoundsTimeout, func() error {
			if n := len(r.state(owner, k).Versions); n != 2 {
				return fmt.Errorf("the owner has %d versions", n)
			}
			return nil
		})
	})
}
