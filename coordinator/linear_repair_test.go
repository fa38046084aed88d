package coordinator

import (
	"context"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/ring"
)

// An owner that rejects a chosen proposal because it has a newer epoch still needs the value. If
// the rebalance is aborted, range streaming does not deliver it.
func TestOwnerWithNewerEpochGetsHint(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		m := newStaleEpochRebalance(t, func(m *fakeRebalance) []*fakeNode { return m.baseOwners[:2] })
		proposer, rejecter := m.baseOwners[0], m.baseOwners[2]
		rejecter.setFaults(10*time.Millisecond, false, false) // answers after the majority
		mustChange(t, proposer, changeRequest(m.item, 1, conditionalPut("a", Condition{})))
		time.Sleep(time.Second)
		if got := proposer.hintTargets(m.item); !slices.Equal(got, []ring.NodeID{rejecter.id}) {
			t.Errorf("hint targets = %v, want %v", got, rejecter.id)
		}
	})
}

// A read repair costs an extra read from every owner, so it must start only when it is useful.
func TestLinearizableReadRepairConditions(t *testing.T) {
	for name, tc := range map[string]struct {
		downDuringWrite, downDuringRead bool // applies to one owner
		writeAge                        time.Duration
		wantRepair                      bool
	}{
		"stale owner":  {downDuringWrite: true, writeAge: time.Minute, wantRepair: true},
		"owners agree": {writeAge: time.Minute},
		"recent write": {downDuringWrite: true, writeAge: 100 * time.Millisecond},
		"owner down":   {downDuringWrite: true, downDuringRead: true, writeAge: time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			withFakeTime(t, func(t *testing.T) {
				item, owners := newFakeCluster(t, 3).itemAndNodes("k", 3)
				owners[2].setFaults(0, tc.downDuringWrite, false)
				mustChange(t, owners[0], changeRequest(item, 1, conditionalPut("a", Condition{})))
				time.Sleep(tc.writeAge)
				owners[2].setFaults(0, tc.downDuringRead, false)

				var repaired atomic.Bool
				replicas := owners[0].replicas()
				read := replicas.read
				replicas.read = func(ctx context.Context, to ring.NodeID, req ReadRequest, done func(ReadReply, error)) {
					repaired.Store(true)
					read(ctx, to, req, done)
				}
				coord := newTestCoordinator(testOptions{Cluster: owners[0].clusterView(), Replicas: replicas})
				defer coord.Close()
				if _, err := coord.GetLinearizable(t.Context(), GetRequest{Item: item, Group: 3}); err != nil {
					t.Fatal(err)
				}
				synctest.Wait()
				if got := repaired.Load(); got != tc.wantRepair {
					t.Errorf("read repair started = %v, want %v", got, tc.wantRepair)
				}
			})
		})
	}
}

func TestRepairLimiter(t *testing.T) {
	var l repairLimiter
	start := time.Now()
	for i := range maxRepairsPerWindow {
		if !l.allow(strconv.Itoa(i), start) {
			t.Fatalf("item %d was rejected below the limit", i)
		}
		if l.allow(strconv.Itoa(i), start) {
			t.Fatalf("item %d was allowed twice in one window", i)
		}
	}
	if l.allow("extra", start.Add(lateReplyTimeout-1)) {
		t.Error("an item was allowed above the limit")
	}
	if !l.allow("0", start.Add(lateReplyTimeout)) {
		t.Error("an item was rejected in the next window")
	}
}
