package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"time"

	"github.com/starling-db/starling/client"
)

// RegionCut partitions the region of the fault's nodes, with its clients, from the other regions.
const RegionCut FaultKind = "region-cut"

// Regions describes datacenters that are far apart. Each has one host for Go clients. clientHost
// belongs to no region and is close to every node.
type Regions struct {
	// Sizes holds the number of nodes in each region. Nodes are numbered region by region.
	Sizes []int
	// RoundTrip is the round-trip time between two regions, unless Nearer has a shorter one.
	RoundTrip time.Duration
	Nearer    []RegionPair
}

// RegionPair is the round-trip time between two regions.
type RegionPair struct {
	A, B      int
	RoundTrip time.Duration
}

// regionLayouts lists the values of Regions.Sizes that seeds cycle through.
var regionLayouts = [][]int{{2, 2}, {3, 3}, {2, 2, 1}}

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

// addresses returns the IP addresses of a region's nodes and of its client host.
func (r Regions) addresses(region int) []string {
	ips := []string{regionClient(region).ip()}
	for _, node := range r.nodes(region) {
		ips = append(ips, hostIP(node))
	}
	return ips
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
	for _, pair := range r.Nearer {
		for _, a := range r.addresses(pair.A) {
			for _, b := range r.addresses(pair.B) {
				c.network.SetDistance(a, b, pair.RoundTrip)
			}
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
	p := &Plan{Seed: seed, Partitions: 16, NumPartitionKeys: 4, MaxSiblings: 100, MemTableBytes: 4 << 20}
	p.setRegions(r)
	p.Nodes = len(p.Zones)
	p.Clocks = make([]ClockSkew, p.Nodes)
	return p
}

// setRegions gives each node a zone of its own in its region.
func (p *Plan) setRegions(r Regions) {
	p.Regions = r
	for region, size := range r.Sizes {
		for zone := range size {
			p.Zones = append(p.Zones, fmt.Sprintf("%s/%d", regionName(region), zone+1))
		}
	}
}

// NewRegionPlan generates a plan whose nodes and Go clients are spread over distant regions, and
// whose faults affect whole regions.
func NewRegionPlan(seed uint64) *Plan {
	sizes := regionLayouts[seed%uint64(len(regionLayouts))]
	p := newIdleRegionPlan(seed, Regions{Sizes: sizes})
	p.chooseEncryption()
	rng := p.rng("regions")
	p.Regions.RoundTrip = pick(rng, 20*time.Millisecond, 80*time.Millisecond, 150*time.Millisecond)
	p.KeyRotationInterval = 8 * time.Second
	p.RepairInterval = 10 * time.Second
	p.Duration = 30 * time.Second
	p.generateBuckets(rng)
	for i, b := range p.Buckets {
		p.Buckets[i].N = min(b.N, p.Nodes)
	}
	p.generateSessions(rng)
	numClients := 0
	for i := range p.Sessions {
		s := &p.Sessions[i]
		if !s.SingleWriter && (s.UseClientLibrary || numClients < len(sizes)) {
			s.UseClientLibrary = true
			s.Region = numClients % len(sizes)
			numClients++
		}
	}
	p.addLinearizableBucket(rng)
	for i := range p.Sessions {
		p.Sessions[i].Timeout += 4 * p.Regions.RoundTrip
	}
	p.addRegionFaults(rng)
	for i, b := range p.Buckets {
		if b.N == 3 && b.Name != "default" && rng.IntN(2) == 0 {
			p.Buckets[i].Datacenters = map[string]uint32{regionName(0): 2, regionName(1): 1}
		}
	}
	p.addLateAttempts(p.rng("late attempts"))
	return p
}

// addRegionFaults cuts off one region and steps the clocks of one region. The faults may overlap.
func (p *Plan) addRegionFaults(rng *rand.Rand) {
	newFault := func(kind FaultKind) Fault {
		return Fault{
			Kind:     kind,
			At:       time.Duration(2+rng.IntN(14)) * time.Second,
			Duration: time.Duration(3+rng.IntN(9)) * time.Second,
			Nodes:    p.Regions.nodes(rng.IntN(len(p.Regions.Sizes))),
		}
	}
	cut := newFault(RegionCut)
	p.Faults = append(p.Faults, cut)
	jump := newFault(ClockJump)
	jump.Amount = pick(rng, -time.Hour, -5*time.Second, 5*time.Second, time.Hour)
	for _, node := range jump.Nodes {
		f := jump
		f.Nodes = []int{node}
		p.Faults = append(p.Faults, f)
	}
	if jump.At >= cut.At { // a region that is already cut off confirms its own jump
		p.reverseLargeClockJumps()
	}
}
