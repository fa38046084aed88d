package sim

import (
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	"github.com/starling-db/starling/test/long"
)

// TestWidePartitionKeyIsRepaired stores writes to one partition key on single owners, in a leaf that is
// large enough for a log. No low watermark may pass a write that its owner lacks.
func TestWidePartitionKeyIsRepaired(t *testing.T) {
	long.Test(t)
	bubble.Test(t, func(t *testing.T) {
		var usedLog atomic.Bool
		r := newScriptedCluster(t, 0, func(m message) tapAction {
			if len(m.request.GetCompareItems().GetKeys()) > 0 {
				usedLog.Store(true)
			}
			return deliver
		}, func(*cluster) {})
		k := r.put("wide")
		owners := r.owners(k)
		r.await("low watermarks advance", twoRoundsTimeout, func() error { return r.checkWatermarksAtLeast(1) })
		write := func(sortKey string, at ...int) {
			k.Sort = []byte(sortKey)
			if !r.storeOrphanWrite(k, causal.Write{Value: k.Partition}, at...) {
				t.Fatalf("the write of %s was rejected", sortKey)
			}
			r.keys = append(r.keys, k)
		}
		for i := range 100 {
			write(fmt.Sprint(i), owners...)
		}
		for i, owner := range owners {
			write(fmt.Sprint(30*i, " late"), owner)
			r.checkDuringRounds(2)
			r.await("replicas converge", twoRoundsTimeout, r.checkConverged)
		}
		if !usedLog.Load() {
			t.Error("no session found a key in the leaf's log")
		}
	})
}
