package client

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/starling-db/starling/ring"
)

func TestPartialRouteLeadsThroughWholeRoute(t *testing.T) {
	members := make([]ring.Member, 100)
	for i := range members {
		members[i] = ring.Member{ID: ring.NodeID{byte(i + 1)}, Zone: fmt.Sprint("dc", i%2, "/a"), Weight: 1}
	}
	layout, err := ring.Plan(ring.PlanInput{Members: members, Partitions: 256, Replicas: 3, Version: 1})
	if err != nil {
		t.Fatal(err)
	}
	rng := rand.New(rand.NewPCG(1, 2))
	for run := range 500 {
		isHealthy := run%2 == 0
		topo := &topology{epoch: ring.Genesis(layout), nodesByID: map[ring.NodeID]nodeRoute{},
			buckets: map[string]bucketRoute{"b": {id: 7, group: 3}}}
		for i, m := range members {
			node := nodeRoute{addr: fmt.Sprint(i), datacenter: ring.Datacenter(m.Zone)}
			if !isHealthy {
				node.liveness = livenessRank(rng.IntN(int(numRanks)))
			}
			topo.nodes, topo.nodesByID[m.ID] = append(topo.nodes, node), node
		}
		d := &discovery{seeds: []string{"seed"}, datacenter: []string{"", "dc1"}[rng.IntN(2)], pool: newPool(options{}, nil)}
		d.topology.Store(topo)
		to := routeTarget{
			bucket: "b", partitionKey: fmt.Append(nil, run), roundRobin: rng.IntN(2) == 0, turn: uint64(run + 1),
			avoidAddr: fmt.Sprint(rng.IntN(len(members))),
		}
		p := retryState{client: &Client{discovery: d}, call: callSpec{target: to}}
		p.route, p.isRoutePartial = d.routeStart(to)
		if isHealthy && !p.isRoutePartial {
			t.Fatalf("run %d: the first attempt needed the whole route", run)
		}
		var tried []string
		for more := true; more; more = p.routeIndex != 0 {
			tried = append(tried, p.route[p.routeIndex])
			p.advanceRoute()
		}
		want := d.route(to)
		if to.roundRobin { // only the start depends on the turn
			slices.Sort(tried[routeStartLength:])
			slices.Sort(want[routeStartLength:])
		}
		if !slices.Equal(tried, want) {
			t.Fatalf("run %d: tried %v, want %v", run, tried, want)
		}
	}
}
