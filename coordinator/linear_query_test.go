package coordinator

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/internal/protocol/register"
)

func TestBusyNodeQueriesNearestMajority(t *testing.T) {
	for name, tc := range map[string]struct {
		isStale, isDown, isSilent bool // applies to the second owner
		pause                     time.Duration
		wantThirdQueries          int
	}{
		"agreement":   {},
		"idle node":   {pause: fullQueryInterval, wantThirdQueries: 1},
		"stale owner": {isStale: true, wantThirdQueries: 1},
		"error":       {isDown: true, wantThirdQueries: 1},
		"no answer":   {isSilent: true, wantThirdQueries: 1},
	} {
		t.Run(name, func(t *testing.T) {
			withFakeTime(t, func(t *testing.T) {
				item, owners := newFakeCluster(t, 3).itemAndNodes("k", 3)
				linearizableValue(t, owners[0], item) // the first read queries all owners
				owners[1].setFaults(0, tc.isStale, false)
				mustChange(t, owners[0], changeRequest(item, 1, conditionalPut("a", Condition{})))
				time.Sleep(tc.pause)
				synctest.Wait()
				owners[1].setFaults(0, tc.isDown, tc.isSilent)

				start, before := time.Now(), owners[2].messageCount(register.Query)
				if got := linearizableValue(t, owners[0], item); got != "a" {
					t.Errorf("read %q, want a", got)
				}
				var wantDelay time.Duration
				if tc.isSilent {
					wantDelay = owners[0].clusterView().HedgeDelay(owners[1].id)
				}
				if took := time.Since(start); took != wantDelay {
					t.Errorf("the read took %v, want %v", took, wantDelay)
				}
				synctest.Wait()
				if got := owners[2].messageCount(register.Query) - before; got != tc.wantThirdQueries {
					t.Errorf("the third owner got %d queries, want %d", got, tc.wantThirdQueries)
				}
			})
		})
	}
}
