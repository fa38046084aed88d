package sim

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/starling-db/starling/client"
)

// Regions describes datacenters that are far apart. Each has one host for Go clients. clientHost
// belongs to no region and is close to every node.
type Regions struct {
	// Sizes holds the number of nodes in each region. Nodes are numbered region by region.
	Sizes []int
	// RoundTrip is the round-trip time between any two regions.
	RoundTrip time.Duration
}

// firstRegionClient is the client host of region 0. It is higher than the index of any node.
const firstRegionClient hostID = 100

func regionClient(region int) hostID { return firstRegionClient + hostID(region) }
func regionName(region int) string   { return fmt.Sprintf("dc%d", region+1) }

// nodes returns the indexes of a region's nodes.
func (r Regions) nodes(region int) (nodes []int) {
	first := 0
	for _, size := range r.Sizes[:region] {
		first += size
	}
	for i := range r.Sizes[region] {
		nodes = append(nodes, first+i)
	}
	return nodes
}

// borderLinks returns the links into and out of the region that contains a node.
func (r Regions) borderLinks(node int) []link {
	var inside, outside []int
	for region, size := range r.Sizes {
		hosts := append(r.nodes(region), int(regionClient(region)))
		if hosts[0] <= node && node < hosts[0]+size {
			inside = hosts
		} else {
			outside = append(outside, hosts...)
		}
	}
	return linksBetween(inside, outside)
}

// setRegions delays the traffic between regions.
func (c *cluster) setRegions(r Regions) {
	c.regions = r
	for region := range r.Sizes {
		for _, l := range r.borderLinks(r.nodes(region)[0]) {
			c.network.SetDistance(l.from.ip(), l.to.ip(), r.RoundTrip)
		}
	}
}

// clientOptions returns the options that place a Go client in a region, or on clientHost if the
// cluster has no regions.
func (c *cluster) clientOptions(region int) []client.Option {
	if len(c.regions.Sizes) == 0 {
		return []client.Option{client.DialWith(c.dialClient)}
	}
	dial := func(ctx context.Context, addr string) (net.Conn, error) {
		return c.network.DialTCP(ctx, regionClient(region).ip(), addr)
	}
	return []client.Option{client.DialWith(dial), client.InDatacenter(regionName(region))}
}

// newIdleRegionPlan returns a plan with the given regions, and no workload or faults.
func newIdleRegionPlan(seed uint64, r Regions) *Plan {
	p := &Plan{Seed: seed, Regions: r, Partitions: 16, NumPartitionKeys: 4, MaxSiblings: 100, MemTableBytes: 4 << 20}
	for region, size := range r.Sizes {
		for zone := range size {
			p.Zones = append(p.Zones, fmt.Sprintf("%s/%d", regionName(region), zone+1))
		}
	}
	p.Nodes = len(p.Zones)
	p.Clocks = make([]ClockSkew, p.Nodes)
	return p
}
