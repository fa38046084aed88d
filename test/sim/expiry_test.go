package sim

import (
	"flag"
	"fmt"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster/bubble"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

var longOutagesFlag = flag.Int("outages", 1, "number of seeds that TestLongOutages runs")

// TestLongOutages runs the first seeds of TestSeeds in which a long partition makes nodes discard expired
// values.
func TestLongOutages(t *testing.T) {
	long.Test(t)
	all := runPlans(t, plansOf(*longOutagesFlag, func(seed uint64) *Plan {
		if p := NewSwarmPlan(seed); p.Expiry && p.Faults[len(p.Faults)-1].Kind == MinorityPartition {
			return p
		}
		return nil
	}))
	if all.Coverage.Reached[pathDiscard] == 0 {
		t.Error("no node discarded an expired value")
	}
}

// TestTouchRestoresDiscardedValue cuts off an owner, which misses a touch and discards the expired value.
// When the owner returns, it must receive the value together with the touch.
func TestTouchRestoresDiscardedValue(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newScriptedCluster(t, 0, nil, func(*cluster) {})
		k := r.key("item")
		coordinator, isolated := r.owners(k)[0], r.owners(k)[2]
		isolate := func(cut bool) {
			for _, other := range nodesExcept(r.plan.Nodes, []int{isolated}) {
				r.setPartitioned(hostID(isolated), hostID(other), cut)
			}
		}
		_, err := r.c.kv(coordinator).Put(t.Context(), &pb.PutRequest{
			Bucket: "default", Key: itemKey(k), Value: []byte("kept"), Ttl: ttlOf(time.Minute),
			Options: &pb.WriteOptions{W: replicaCountLevel(3)},
		})
		r.must(err)

		isolate(true)
		time.Sleep(20 * time.Second) // the failure detectors notice
		_, err = r.c.kv(coordinator).Touch(t.Context(), &pb.TouchRequest{
			Bucket: "default", Key: itemKey(k), Ttl: ttlOf(time.Hour),
		})
		r.must(err)
		r.await("the isolated owner discards the value", 5*time.Minute, func() error {
			if state := r.state(isolated, k); !state.HasDiscardedValue() {
				return fmt.Errorf("it has %v", state.Versions)
			}
			return nil
		})

		isolate(false)
		r.await("the touch arrives", twoRoundsTimeout, func() error {
			if state := r.state(isolated, k); state.LastTouched() == 0 {
				return fmt.Errorf("the owner has %v", state.Versions)
			}
			return nil
		})
		if got := r.state(isolated, k).Versions[0]; got.ValueDiscarded || string(got.Value) != "kept" {
			t.Errorf("after the touch, %s has the value %q, want %q", nodeName(isolated), got.Value, "kept")
		}
	})
}
