package coordinator

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/protocol/register"
	"github.com/starling-db/starling/ring"
)

const regionTrip = 150 * time.Millisecond

// distantRegions is a cluster whose datacenters are regionTrip apart. Every node owns item.
type distantRegions struct {
	*fakeCluster
	item         causal.ItemKey
	coordinators map[ring.NodeID]*Coordinator
	numWrites    atomic.Int64
}

func newDistantRegions(t *testing.T, zones ...string) *distantRegions {
	c := &distantRegions{
		fakeCluster: newFakeClusterInZones(t, len(zones), zones...), coordinators: map[ring.NodeID]*Coordinator{},
	}
	c.item, _ = c.itemAndNodes("k", len(zones))
	t.Cleanup(func() { time.Sleep(time.Minute) }) // delivers the messages in flight
	for id, n := range c.nodes {
		view := n.clusterView()
		view.latency = func(to ring.NodeID) time.Duration { return 2 * c.oneWay(id, to) }
		replicas := n.replicas()
		replicas.vote = func(ctx context.Context, to ring.NodeID, req *VoteRequest, done func(register.Reply[causal.State], error)) {
			time.AfterFunc(c.oneWay(id, to), func() {
				n.vote(ctx, to, req, func(reply register.Reply[causal.State], err error) {
					time.AfterFunc(c.oneWay(id, to), func() { done(reply, err) })
				})
			})
		}
		c.coordinators[id] = newTestCoordinator(testOptions{Cluster: view, Replicas: replicas})
		t.Cleanup(c.coordinators[id].Close)
	}
	return c
}

func (c *distantRegions) oneWay(from, to ring.NodeID) time.Duration {
	a, _ := c.epoch.DatacenterOf(from)
	b, _ := c.epoch.DatacenterOf(to)
	if a == b {
		return time.Millisecond
	}
	return regionTrip / 2
}

type regionForwarder struct {
	fakeForwarder
	c    *distantRegions
	from ring.NodeID
	req  ChangeRequest
}

func (f *regionForwarder) Forward(ctx context.Context, to ring.NodeID, _ time.Duration, isRetry bool) error {
	time.Sleep(f.c.oneWay(f.from, to))
	defer time.Sleep(f.c.oneWay(f.from, to))
	f.req.IsRetry = isRetry
	_, err := f.c.coordinators[to].Change(ctx, f.req)
	return err
}

// increment adds one to the item through a node and returns the number of WAN round trips.
func (c *distantRegions) increment(node int) int {
	ctx, cancel := context.WithTimeout(c.t.Context(), 5*time.Second)
	defer cancel()
	req := changeRequest(c.item, int(c.numWrites.Add(1)), Change{IsIncrement: true, Delta: 1})
	req.Group = len(c.ids)
	f := &regionForwarder{c: c, from: c.ids[node], req: req}
	start := time.Now()
	_, err := workers.Await(func(done func(ChangeResult, error)) {
		c.coordinators[f.from].DispatchChange(ctx, req, len(c.ids), f, done)
	})
	if err != nil {
		c.t.Errorf("write through node %d: %v", node, err)
	}
	return int(time.Since(start) / regionTrip)
}

// read returns the item's value and the number of WAN round trips.
func (c *distantRegions) read(node int) (string, int) {
	start := time.Now()
	res, err := c.coordinators[c.ids[node]].GetChosenState(c.t.Context(), GetRequest{Item: c.item, Group: len(c.ids)})
	if err != nil {
		c.t.Errorf("read through node %d: %v", node, err)
	}
	return valueOf(res.State), int(time.Since(start) / regionTrip)
}

func TestHomeRegionRoundTrips(t *testing.T) {
	for node, want := range []int{0, 0, 0, 1, 1} {
		withFakeTime(t, func(t *testing.T) {
			c := newDistantRegions(t, "eu/1", "eu/2", "eu/3", "us/1", "us/2")
			if trips := c.increment(node); trips != want {
				t.Errorf("node %d wrote in %d round trips, want %d", node, trips, want)
			}
			if value, trips := c.read(node); value != "1" || trips != want {
				t.Errorf("node %d read %q in %d round trips, want 1 in %d", node, value, trips, want)
			}
		})
	}
}

func TestContendingRegionsBothProgress(t *testing.T) {
	const writes = 40
	for eu := range 3 {
		withFakeTime(t, func(t *testing.T) {
			c := newDistantRegions(t, "eu/1", "eu/2", "eu/3", "us/1", "us/2", "us/3")
			var writers sync.WaitGroup
			for _, node := range []int{eu, eu + 3} {
				writers.Go(func() {
					trips := 0
					for range writes {
						trips += c.increment(node)
					}
					t.Logf("node %d: %d writes in %d round trips", node, writes, trips)
					if trips > 5*writes {
						t.Errorf("node %d needed more than five round trips per write", node)
					}
				})
			}
			writers.Wait()
			if value, _ := c.read(0); value != fmt.Sprint(2*writes) {
				t.Errorf("the item is %s after %d increments", value, 2*writes)
			}
		})
	}
}
