package client

import (
	"cmp"
	"slices"

	"github.com/starling-db/starling/ring"
)

// routeStartLength covers a call's first attempt and its hedge.
const routeStartLength = 2

// routeStart returns the start of a call's route, and whether the rest was left out. Most calls need
// only one node, whereas the whole route takes time and locks for each member of the cluster.
func (d *discovery) routeStart(to routeTarget) (route []string, isPartial bool) {
	t := d.topology.Load()
	b, known := t.buckets[cmp.Or(to.bucket, defaultBucket)]
	if !known || t.epoch == nil || to.partitionKey == nil || to.seedsFirst {
		return d.route(to), false
	}
	p, group := t.epoch.PartitionOf(ring.TokenOf(b.id, to.partitionKey)), t.epoch.Column(b.id, b.group)
	ids := t.epoch.ActiveOwners(p, group)
	owners := len(ids)
	if !t.epoch.Joint() {
		ids = t.epoch.Guardians(p, group)
	}
	offset := d.firstOwner(&to, owners)
	route = make([]string, 0, routeStartLength)
	for i, id := range ids {
		if i < owners {
			id = ids[(i+offset)%owners]
		}
		node, known := t.nodesByID[id]
		if !known {
			break
		}
		isPreferred := node.liveness == rankAlive && (d.datacenter == "" || node.datacenter == d.datacenter)
		if !isPreferred || node.addr == to.avoidAddr || slices.Contains(route, node.addr) || d.pool.shouldAvoid(node.addr) {
			continue
		}
		if route = append(route, node.addr); len(route) == routeStartLength {
			return route, true
		}
	}
	return d.route(to), false
}

// firstOwner returns the index of the owner that a call tries first. It records the call's turn in to.
func (d *discovery) firstOwner(to *routeTarget, owners int) int {
	if !to.roundRobin || owners == 0 {
		return 0
	}
	if to.turn == 0 {
		to.turn = d.roundRobin.Add(1)
	}
	return int(to.turn % uint64(owners))
}

// advanceRoute moves to the next node. At the end of a partial route, it first adds the other nodes.
func (p *retryState) advanceRoute() {
	if p.isRoutePartial && p.routeIndex == len(p.route)-1 {
		to := p.call.target
		to.roundRobin = false // the call has had its turn
		isListed := func(addr string) bool { return slices.Contains(p.route, addr) }
		p.route = append(p.route, slices.DeleteFunc(p.client.discovery.route(to), isListed)...)
		p.isRoutePartial = false
	}
	p.routeIndex = (p.routeIndex + 1) % len(p.route)
}
