package client

import (
	"cmp"
	"slices"
	"time"

	"github.com/starling-db/starling/internal/limit/adaptive"
	"github.com/starling-db/starling/internal/protocol/wan"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// callLevel is the consistency level that a call requests. It is zero for calls without levels.
type callLevel struct {
	requested   Level
	read, write bool
}

func (o *callOptions) readLevel() callLevel  { return callLevel{requested: o.r, read: true} }
func (o *callOptions) writeLevel() callLevel { return callLevel{requested: o.w, write: true} }

// ringLevel returns a call's consistency level, or else its bucket's, as a level of package ring.
func (t *topology) ringLevel(to routeTarget) int {
	b := t.buckets[cmp.Or(to.bucket, defaultBucket)]
	level := to.level.requested
	if to.level.read {
		level = cmp.Or(level, b.defaultReadLevel)
	} else if to.level.write {
		level = cmp.Or(level, b.defaultWriteLevel)
	}
	switch level {
	case LocalOne:
		return ring.LocalOne
	case LocalQuorum:
		return ring.LocalQuorum
	case EachQuorum:
		return ring.EachQuorum
	case All:
		return ring.All
	case Default, Quorum:
		return ring.Majority
	}
	return int(level)
}

// remoteAllowanceOf returns the extra time for calls that wait for the farthest datacenter.
func remoteAllowanceOf(nodes []*pb.NodeAddress) time.Duration {
	var farthest time.Duration
	spansDatacenters := false
	for _, n := range nodes {
		farthest = max(farthest, time.Duration(n.GetRoundTripUs())*time.Microsecond)
		if ring.Datacenter(n.GetZone()) != ring.Datacenter(nodes[0].GetZone()) {
			spansDatacenters = true
		}
	}
	if !spansDatacenters {
		return 0
	}
	return wan.Allowance(farthest)
}

// allowance returns the extra time that a call gets because it waits for another datacenter, or 0.
// A Client that does not know its datacenter may send any call to a distant node.
func (d *discovery) allowance(to routeTarget) time.Duration {
	t := d.topology.Load()
	if t.remoteAllowance == 0 {
		return 0
	}
	b, known := t.buckets[cmp.Or(to.bucket, defaultBucket)]
	if !known || t.epoch == nil || d.datacenter == "" {
		return t.remoteAllowance
	}
	partition := t.epoch.PartitionOf(ring.TokenOf(b.id, to.partitionKey))
	owners := t.epoch.Owners(partition, t.epoch.Column(b.id, b.group))
	isLocal := func(id ring.NodeID) bool {
		node := t.nodesByID[id]
		return node.datacenter == d.datacenter && node.liveness == rankAlive
	}
	level := t.ringLevel(to)
	if !wan.Crosses(level, owners, isLocal) {
		return 0
	}
	return wan.QuorumAllowance(level, b.conflict == ConflictLinearizable, owners, func(id ring.NodeID) time.Duration {
		node, known := t.nodesByID[id]
		if to.partitionKey == nil || !known || node.liveness != rankAlive {
			return t.remoteAllowance
		}
		return t.allowanceBetween(d.datacenter, node.datacenter)
	})
}

// allowanceBetween returns the extra time for a call from the Client's datacenter to another.
func (t *topology) allowanceBetween(home, other string) time.Duration {
	if t.remoteAllowance == 0 || home == other && home != "" {
		return 0
	}
	// The round trips apply to the Client only if a nearby node has measured them.
	toHome, known := t.roundTrips[home]
	if home == "" || !known || wan.IsDistant(toHome) || t.roundTrips[other] == 0 {
		return t.remoteAllowance
	}
	return wan.Allowance(t.roundTrips[other])
}

// nodeAllowance returns the extra time for an attempt on the node at addr, which may be farther away than
// the owners that the call needs.
func (d *discovery) nodeAllowance(addr string) time.Duration {
	t := d.topology.Load()
	if t.remoteAllowance == 0 {
		return 0
	}
	i := slices.IndexFunc(t.nodes, func(node nodeRoute) bool { return node.addr == addr })
	if i < 0 {
		return t.remoteAllowance
	}
	return t.allowanceBetween(d.datacenter, t.nodes[i].datacenter)
}

// limiterFor returns the concurrency limiter for a call with the given allowance.
func (c *Client) limiterFor(allowance time.Duration) *adaptive.Limiter {
	if allowance == 0 {
		return c.limiter
	}
	c.remoteLimiter.SetAllowance(c.discovery.topology.Load().remoteAllowance) // calls to all datacenters share it
	return c.remoteLimiter
}

// keepLocal removes the nodes of other datacenters from the route of a call at a local level,
// because they would reject it. If all local nodes are dead, that rejection is the clearest error,
// so the route is kept.
func (t *topology) keepLocal(route []string, to routeTarget, datacenter string) []string {
	if datacenter == "" || !ring.IsLocal(t.ringLevel(to)) {
		return route
	}
	remote := make(map[string]bool)
	for _, node := range t.nodes {
		if node.datacenter != datacenter {
			remote[node.addr] = true
		}
	}
	usable := func(node nodeRoute) bool {
		return !remote[node.addr] && node.liveness != rankDead && slices.Contains(route, node.addr)
	}
	if !slices.ContainsFunc(t.nodes, usable) {
		return route
	}
	return slices.DeleteFunc(route, func(addr string) bool { return remote[addr] })
}
