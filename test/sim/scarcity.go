package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/starling-db/starling/client"
)

// Scarcity describes a shortage of disk space or bandwidth that lasts for the whole run, and the
// large values that make the cluster feel it.
type Scarcity struct {
	// DiskBytes holds the size of each node's disk. It is nil if the disks are large.
	DiskBytes []int64
	// LinkBytesPerSecond is the bandwidth in each direction between the two regions, or zero.
	LinkBytesPerSecond int64
	// The load starts at LoadStart and writes up to LoadBytes, in values of ValueBytes.
	LoadStart             time.Duration
	LoadBytes, ValueBytes int
	// Bucket receives the load.
	Bucket client.Bucket
	// Removal is how the load's items disappear from small disks.
	Removal Removal
}

// Removal is a way to remove data.
type Removal string

// The ways to remove data.
const (
	Expiry       Removal = "expiry"
	Deletes      Removal = "deletes"
	RangeDeletes Removal = "range deletes"
	BucketDrop   Removal = "a bucket drop"
)

func (s *Scarcity) String() string {
	load := fmt.Sprintf("%d KiB in values of %d KiB, policy %v", s.LoadBytes>>10, s.ValueBytes>>10, s.Bucket.Conflict)
	if s.DiskBytes == nil {
		return fmt.Sprintf("a link of %d KiB/s, %s, replicas %v", s.LinkBytesPerSecond>>10, load, s.Bucket.Datacenters)
	}
	var sizes []int64
	for _, size := range s.DiskBytes {
		sizes = append(sizes, size>>20)
	}
	return fmt.Sprintf("disks of %v MiB, %s, removed by %s", sizes, load, s.Removal)
}

// Of scarcityPeriod consecutive swarm seeds, one has small disks and one a thin link. The period is
// prime, so that both meet the features that depend on other remainders.
const (
	scarcityPeriod     = 17
	smallDiskRemainder = 4
	thinLinkRemainder  = 9
)

func hasScarcity(seed uint64) bool {
	return seed%scarcityPeriod == smallDiskRemainder || seed%scarcityPeriod == thinLinkRemainder
}

// scarceWorkloadDuration is the time for random faults. It is short, because recovery takes minutes.
const scarceWorkloadDuration = 16 * time.Second

// addScarcity adds a shortage to a plan with a fixed ring.
func (p *Plan) addScarcity(rng *rand.Rand) {
	p.Duration = scarceWorkloadDuration
	// Large values rotate the log while a sync is delayed, which would stop the clock (see mayDelaySync).
	unsuitable := []FaultKind{Pause, SlowDisk, Clone, DiskWiped, DiskReverted}
	p.Faults = slices.DeleteFunc(p.Faults, func(f Fault) bool {
		return slices.Contains(unsuitable, f.Kind) || f.isCorruption() || f.At+f.Duration > p.Duration
	})
	p.reverseLargeClockJumps()
	for i := range p.Sessions {
		p.Sessions[i].ThinkTime *= 2
	}
	if p.Seed%scarcityPeriod == smallDiskRemainder {
		p.addSmallDisks(rng)
	} else {
		p.addThinLink(rng)
	}
}

const (
	// A node keeps about 14 MiB of a small disk for its reserve, its ballast and its logs.
	minSmallDiskBytes = 22 << 20
	roomyDiskBytes    = 96 << 20
	// loadTTL makes the load expire after it has filled the disks and the faults have ended.
	loadTTL = 30 * time.Second
)

// addSmallDisks gives some nodes disks that the load fills. A node may then join or leave.
func (p *Plan) addSmallDisks(rng *rand.Rand) {
	p.MemTableBytes = 1 << 20
	p.RepairInterval = 10 * time.Second // tombstones and leftovers wait for watermark rounds
	s := &Scarcity{
		LoadBytes: 20 << 20, ValueBytes: pick(rng, 32<<10, 64<<10, 200<<10),
		Removal: pick(rng, Expiry, Expiry, Deletes, RangeDeletes, BucketDrop),
		Bucket: client.Bucket{
			N: 3, Conflict: pick(rng, client.ConflictSiblings, client.ConflictLWW, client.ConflictLinearizable),
		},
	}
	switch at := p.Duration - 3*time.Second; rng.IntN(4) {
	case 0:
		p.addJoin(at)
	case 1:
		p.TopologyChanges = []TopologyChange{{Kind: Leave, At: at}}
	}
	s.DiskBytes = slices.Repeat([]int64{roomyDiskBytes}, p.maxNodes())
	for _, i := range rng.Perm(p.Nodes)[:pick(rng, 1, 1, 2, 3, p.Nodes)] {
		s.DiskBytes[i] = minSmallDiskBytes + rng.Int64N(4)<<20
	}
	p.Scarcity = s
}

func (p *Plan) addJoin(at time.Duration) {
	p.SpareNodes = 1
	p.Clocks = append(p.Clocks, ClockSkew{})
	p.TopologyChanges = []TopologyChange{{Kind: Join, At: at}}
}

// backlogSeconds is how long a thin link needs for the load. It is several request timeouts.
const backlogSeconds = 40

// addThinLink puts the nodes in two regions with little bandwidth between them. After the random
// faults, the second region is cut off and misses the load. The clients go on while it catches up.
func (p *Plan) addThinLink(rng *rand.Rand) {
	cut := Fault{Kind: RegionCut, At: p.Duration + 4*time.Second, Duration: 8 * time.Second, Nodes: []int{3, 4}}
	p.Faults = append(p.Faults, cut)
	p.Duration = cut.At + cut.Duration + 6*time.Second
	if oneIn(rng, 3) {
		p.addJoin(p.Duration + time.Second) // after the backlog, so that its traffic is counted separately
	}
	p.setRegions(Regions{
		Sizes: []int{3, p.maxNodes() - 3}, RoundTrip: pick(rng, 20*time.Millisecond, 150*time.Millisecond),
	})
	for i := range p.Sessions {
		p.Sessions[i].Timeout += 4 * p.Regions.RoundTrip
	}
	if p.HintBytesPerTarget > 0 {
		p.RepairInterval = 10 * time.Second // only repair can deliver the load
	}
	rate, remoteReplicas := pick(rng, 256<<10, 512<<10), 1+rng.IntN(2)
	p.Scarcity = &Scarcity{
		LinkBytesPerSecond: int64(rate),
		LoadStart:          cut.At + 4*time.Second,
		LoadBytes:          backlogSeconds * rate / remoteReplicas,
		ValueBytes:         pick(rng, 32<<10, 512<<10, 3<<20),
		Bucket: client.Bucket{
			Conflict:    pick(rng, client.ConflictSiblings, client.ConflictLWW),
			Datacenters: client.Datacenters{regionName(0): 2, regionName(1): remoteReplicas},
		},
	}
}

// applyScarcity shrinks the disks and the link of a new cluster.
func (c *cluster) applyScarcity(s *Scarcity) {
	for i, size := range s.DiskBytes {
		c.members[i].disk.space.Resize(size)
	}
	if s.LinkBytesPerSecond > 0 {
		a, b := c.regions.addresses(0), c.regions.addresses(1)
		c.bottlenecks = append(c.bottlenecks,
			c.network.AddBottleneck(a, b, s.LinkBytesPerSecond), c.network.AddBottleneck(b, a, s.LinkBytesPerSecond))
	}
}
