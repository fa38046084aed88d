package client

import (
	"fmt"
	"slices"
	"testing"

	"github.com/starling-db/starling/ring"
)

// During a rebalance, with or without a partition split, calls are routed to the owners in either
// layout, preferring nodes that are owners in both. A ring from before the rebalance routes to the
// old owners.
func TestRoutesDuringRebalance(t *testing.T) {
	var members []ring.Member
	topo := &topology{nodesByID: map[ring.NodeID]nodeRoute{},
		buckets: map[string]bucketRoute{"b": {id: 7, group: 3}}}
	for i := range 7 {
		id := ring.NodeID{byte(i + 1)}
		members = append(members, ring.Member{ID: id, Weight: 1})
		topo.nodesByID[id] = nodeRoute{addr: fmt.Sprint(id)}
	}
	plan := func(members []ring.Member, version uint64, previous *ring.Layout, partitions int) *ring.Layout {
		t.Helper()
		l, err := ring.Plan(ring.PlanInput{
			Members: members, Partitions: partitions, Replicas: 3, Version: version, Previous: previous,
		})
		if err != nil {
			t.Fatal(err)
		}
		return l
	}
	from := plan(members[:5], 1, nil, 16)
	split, err := ring.Split(from, 32, 2)
	if err != nil {
		t.Fatal(err)
	}
	for name, to := range map[string]*ring.Layout{"rebalance": plan(members[2:], 3, from, 16),
		"with split": plan(members[2:], 3, split, 32)} {
		joint, err := ring.Genesis(from).Begin(to)
		if err != nil {
			t.Fatal(err)
		}
		for i := range 100 {
			key := []byte{byte(i)}
			token := ring.TokenOf(7, key)
			base, next := from.Owners(from.PartitionOf(token), 3), to.Owners(to.PartitionOf(token), 3)
			inBoth := func(r nodeRoute) bool {
				in := func(ids []ring.NodeID) bool {
					return slices.ContainsFunc(ids,
						func(id ring.NodeID) bool { return topo.nodesByID[id].addr == r.addr })
				}
				return in(base) && in(next)
			}
			topo.epoch = joint
			routes, owners := topo.preferenceList("b", key)
			var want []string
			for _, id := range append(slices.Clone(base), next...) {
				want = append(want, topo.nodesByID[id].addr)
			}
			var got []string
			both := 0
			for at, r := range routes[:owners] {
				got = append(got, r.addr)
				if inBoth(r) {
					if both++; both != at+1 {
						t.Fatalf("%s, key %d: an owner of both layouts comes at place %d", name, i, at)
					}
				}
			}
			sorted := func(in []string) []string { return slices.Compact(slices.Sorted(slices.Values(in))) }
			if len(routes) != 7 || len(sorted(got)) != owners || !slices.Equal(sorted(got), sorted(want)) {
				t.Fatalf("%s, key %d: %d routes, owners %v, want %v", name, i, len(routes), got, want)
			}
			topo.epoch = ring.Genesis(from)
			if routes, owners := topo.preferenceList("b", key); owners != 3 ||
				routes[0].addr != topo.nodesByID[base[0]].addr {
				t.Fatalf("key %d with the old ring: %v", i, routes)
			}
		}
	}
}
