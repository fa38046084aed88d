package coordinator

import (
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/ring"
)

// TestWriteSettlesWithItsHint checks that an acknowledged write stays unsettled while it is in flight.
func TestWriteSettlesWithItsHint(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeDatacenters(t)
		makeUnresponsive(c.us[0])
		writes := c.eu[0].coord.Deliveries()
		start := time.Now()
		if _, err := c.eu[0].coord.Put(t.Context(), c.putRequest(1, ring.EachQuorum)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		if writes.SettledBefore().After(start) {
			t.Error("the write settled while it was in flight")
		}
		time.Sleep(2 * lateReplyTimeout)
		hinted := slices.Contains(c.eu[0].hintTargets(c.item), c.us[0].id)
		if settled := writes.SettledBefore().After(start); !settled || !hinted {
			t.Errorf("after the timeout: settled = %v, hinted = %v", settled, hinted)
		}
	})
}
