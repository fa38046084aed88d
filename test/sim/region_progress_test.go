package sim

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/long"
)

var twoRegions = Regions{Sizes: []int{2, 2}, RoundTrip: 80 * time.Millisecond}

// runInRegions runs a script in fake time, with one Go client per region. The buckets "wide" and
// linearBucket have a replica on every node.
func runInRegions(t *testing.T, regions Regions, script func(*testing.T, *cluster, []*client.Client)) {
	synctest.Test(t, func(t *testing.T) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		p := newIdleRegionPlan(1, regions)
		p.Buckets = []Bucket{
			{Name: "wide", Policy: history.Siblings, N: p.Nodes},
			{Name: linearBucket, Policy: history.Linear, N: p.Nodes},
		}
		c, err := newCluster(p, newTrace())
		must(err)
		defer time.Sleep(time.Minute) // lets memberlist's last probe time out
		defer c.close()
		for i := range p.Nodes {
			must(c.start(i))
		}
		must(c.awaitReady(startTimeout, c.activeNodes()))
		setup := &run{plan: p, c: c}
		must(setup.makeBuckets())
		var clients []*client.Client
		for region := range regions.Sizes {
			addr := c.members[regions.nodes(region)[0]].cfg.ClientAddr
			cl, err := client.Open(t.Context(), []string{addr}, c.clientOptions(region)...)
			must(err)
			defer func() { must(cl.Close()) }()
			clients = append(clients, cl)
		}
		time.Sleep(5 * time.Second) // lets the nodes measure their round trips
		script(t, c, clients)
	})
}

// TestRegionRoundTrips counts the round trips between regions that an uncontended write takes.
func TestRegionRoundTrips(t *testing.T) {
	long.Test(t)
	runInRegions(t, twoRegions, func(t *testing.T, _ *cluster, clients []*client.Client) {
		const numWrites = 20
		for region, cl := range clients {
			for want, level := range []client.Level{0: client.LocalQuorum, 1: client.EachQuorum} {
				start := time.Now()
				for i := range numWrites {
					key := client.NewKey(fmt.Sprint(region, want, i), "")
					if _, err := cl.Put(t.Context(), "wide", key, []byte("v"), client.W(level)); err != nil {
						t.Fatal(err)
					}
				}
				mean := time.Since(start) / numWrites
				if got := int(mean.Round(twoRegions.RoundTrip) / twoRegions.RoundTrip); got != want {
					t.Errorf("a write at %v in %s takes %v, want %d round trips", level, regionName(region), mean, want)
				}
			}
		}
	})
}

// TestRegionWritersProgress checks that no writer starves when all regions write one linearizable
// item. The safety checkers would accept a livelock.
func TestRegionWritersProgress(t *testing.T) {
	long.Test(t)
	runInRegions(t, twoRegions, func(t *testing.T, _ *cluster, clients []*client.Client) {
		const numRoundTrips, minWrites = 200, 20
		end := time.Now().Add(numRoundTrips * twoRegions.RoundTrip)
		var writers sync.WaitGroup
		for region, cl := range clients {
			writers.Go(func() {
				written := 0
				for time.Now().Before(end) {
					if _, err := cl.Put(t.Context(), linearBucket, client.NewKey("hot", ""), []byte("v")); err != nil {
						t.Errorf("%s: %v", regionName(region), err)
						return
					}
					written++
				}
				t.Logf("%s made %d writes in %d round trips", regionName(region), written, numRoundTrips)
				if written < minWrites {
					t.Errorf("%s made fewer than %d writes", regionName(region), minWrites)
				}
			})
		}
		writers.Wait()
	})
}
