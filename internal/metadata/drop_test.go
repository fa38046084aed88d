package metadata

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/ring"
)

// A member that lags briefly must not list a bucket after its drop has returned. A member that hangs
// must not fail the drop.
func TestDropWaitsBrieflyForAllMembers(t *testing.T) {
	for delay, wantListed := range map[time.Duration]bool{150 * time.Millisecond: false, 10 * time.Second: true} {
		synctest.Test(t, func(t *testing.T) {
			c := clusterWithBucket(t, 3)
			synctest.Wait()
			c.setMessageFilter(func(_, to ring.NodeID) bool {
				if to == nodeID(2) {
					time.Sleep(delay)
				}
				return true
			})
			err := c.node(0).Catalog().Drop(t.Context(), "b")
			if _, listed := c.node(2).Snapshot().Bucket("b"); err != nil || listed != wantListed {
				t.Errorf("with a delay of %v, the member lists the bucket: %v; the drop returned %v", delay, listed, err)
			}
			time.Sleep(delay)
		})
	}
}
