package kv

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/node/admission"
	"github.com/starling-db/starling/node/telemetry"
	"github.com/starling-db/starling/ring"
)

const testMaxOffset = 500 * time.Millisecond

// lateWriteCluster is node 1 of five. Each node that is not down answers all reads with the same reply.
type lateWriteCluster struct {
	ringChangeNode
	s     *Service
	reply coordinator.ReadReply
	down  map[ring.NodeID]bool
}

func (c *lateWriteCluster) Health(id ring.NodeID) coordinator.Health {
	if c.down[id] {
		return coordinator.Down
	}
	return coordinator.Up
}

func (c *lateWriteCluster) Read(_ context.Context, _ ring.NodeID, _ coordinator.ReadRequest, done func(coordinator.ReadReply, error)) {
	done(c.reply, nil)
}

func testLateWrite(t *testing.T, test func(*testing.T, *lateWriteCluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &lateWriteCluster{down: map[ring.NodeID]bool{}}
		c.epoch.Store(newTestEpoch(t, 1, 2, 3, 4, 5))
		clock := causal.NewClock(time.Now, testMaxOffset, 0)
		clock.RaiseBound(causal.MaxHLC)
		pool := workers.New(1, time.Second)
		defer pool.Close()
		gate := admission.New(admission.Options{Now: time.Now})
		coord := coordinator.New(coordinator.Options{
			Cluster: c, Peers: c, Replicas: c, Local: c, Clock: unboundedClock{clock}, Admission: gate, Workers: pool,
			Metrics: telemetry.NewMetrics("test"),
		})
		defer coord.Close()
		c.s = New(Options{Cluster: c, Buckets: c, Peers: c, Gate: gate, Clock: clock, Coordinator: coord})
		test(t, c)
	})
}

// newLateWrite returns a sloppy write at quorum whose request ID has the given age.
func newLateWrite(policy causal.Policy, attempt causal.Attempt, age time.Duration) *write {
	w := &write{bucket: &metadata.Bucket{ID: 7, N: 3, ReplicationGroup: 3, R: ring.Majority, Policy: policy}}
	w.Item, w.Group, w.N, w.W, w.Policy = causal.ItemKey{Bucket: 7, Partition: []byte("k")}, 3, 3, ring.Majority, policy
	w.Write.Attempt, w.Write.RequestID = attempt, causal.RequestID{15: 1}.WithMillis(time.Now().Add(-age).UnixMilli())
	return w
}

// Two owners are down, so a sloppy write cannot rule out another attempt.
func TestProveRead(t *testing.T) {
	const recent, old = -2 * testMaxOffset, -2*testMaxOffset - time.Millisecond
	for name, tc := range map[string]struct {
		isPromised, isSet        bool
		hasTally, nodesHaveTally bool
		changed                  time.Duration // when the counter last changed, relative to the reset's ID
		want                     error
	}{
		"later increment":           {changed: time.Second, want: coordinator.ErrUnproven},
		"perhaps later increment":   {changed: recent, want: coordinator.ErrUnproven},
		"earlier increment":         {changed: old},
		"set after a long silence":  {changed: old, isSet: true, want: coordinator.ErrUnproven},
		"promise":                   {changed: time.Second, isPromised: true},
		"duplicate":                 {changed: time.Second, hasTally: true},
		"duplicate on another node": {changed: time.Second, nodesHaveTally: true},
	} {
		testLateWrite(t, func(t *testing.T, c *lateWriteCluster) {
			w := newLateWrite(causal.Counter, causal.FirstAttempt, time.Minute)
			w.Write.Tombstone, w.Write.Proof.Promise = !tc.isSet, causal.Promised
			if tc.isPromised {
				w.Write.Proof.ExpiresMillis = time.Now().UnixMilli()
			}
			for _, id := range c.Epoch().Owners(c.Epoch().PartitionOf(ring.TokenOf(7, w.Item.Partition)), 3) {
				if id != c.Self() && len(c.down) < 2 {
					c.down[id] = true
				}
			}
			writer := func(n byte) causal.RequestID { return causal.RequestID{15: n}.WithMillis(time.Now().UnixMilli()) }
			w.Write.Counter = &causal.CounterWrite{Reset: true, Tally: causal.Tally{Writer: writer(1), Sequence: 1}}
			last := causal.Write{Counter: &causal.CounterWrite{Tally: causal.Tally{Writer: writer(2), Sequence: 1}}}
			if tc.hasTally {
				last = w.Write
			}
			stateAfter := func(a causal.Actor, last causal.Write) causal.State {
				at := causal.NewHLC(w.Write.RequestID.Millis()+tc.changed.Milliseconds(), 0)
				v, _, err := causal.WriteCounter(causal.State{}, a, at, last, 0)
				if err != nil {
					t.Fatal(err)
				}
				return causal.State{Versions: []causal.Version{v}}
			}
			if tc.nodesHaveTally {
				c.reply.State = stateAfter(2, w.Write)
			}
			state, _, err := c.s.proveRead(t.Context(), w, stateAfter(1, last))
			if !errors.Is(err, tc.want) {
				t.Errorf("%s: got %v, want %v", name, err, tc.want)
			}
			// Only its own tally keeps a duplicate from canceling the later increments.
			if got := state.HasTally(w.Write.Counter.Tally); got != (tc.hasTally || tc.nodesHaveTally) {
				t.Errorf("%s: the state has the reset's tally: %t", name, got)
			}
		})
	}
}
