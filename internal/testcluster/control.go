package testcluster

import (
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/internal/testcluster/memdisk"
	"github.com/starling-db/starling/internal/testcluster/memnet"
	"github.com/starling-db/starling/node/config"
)

// CutLink blocks traffic from one node to another, including gossip. Data on peer connections is held
// until the link is restored.
func (c *Cluster) CutLink(from, to int) {
	c.network.CutLink(c.sockets.host(from), c.sockets.host(to))
}

// RestoreLink unblocks traffic from one node to another after a call of CutLink.
func (c *Cluster) RestoreLink(from, to int) {
	c.network.RestoreLink(c.sockets.host(from), c.sockets.host(to))
}

// CutLinkBothWays blocks traffic between two nodes in both directions.
func (c *Cluster) CutLinkBothWays(a, b int) {
	c.CutLink(a, b)
	c.CutLink(b, a)
}

// Isolate blocks all traffic between node i and the other nodes.
func (c *Cluster) Isolate(i int) {
	for j := range c.members {
		if j != i {
			c.CutLinkBothWays(i, j)
		}
	}
}

// SetLinkDelay adds latency d to peer traffic from one node to another. Gossip packets are not delayed.
func (c *Cluster) SetLinkDelay(from, to int, d time.Duration) {
	c.network.UpdateLink(c.sockets.host(from), c.sockets.host(to), func(w *memnet.LinkState) { w.Delay = d })
}

// Starve makes node i look like a process that runs only for a part of each period, until Heal. Its traffic with
// nodes and clients waits in between, but its timers keep running.
func (c *Cluster) Starve(i int, running, period time.Duration) {
	pause := func(w *memnet.LinkState) { w.Pauses = memnet.Pauses{Running: running, Period: period} }
	for j := testHost; j < len(c.members); j++ {
		if j != i {
			c.network.UpdateLink(c.sockets.host(i), c.sockets.host(j), pause)
			c.network.UpdateLink(c.sockets.host(j), c.sockets.host(i), pause)
		}
	}
}

// SetDistance adds a round-trip time to all traffic between two groups of nodes. Heal does not remove it.
func (c *Cluster) SetDistance(a, b []int, roundTrip time.Duration) {
	for _, from := range c.hosts(a) {
		for _, to := range c.hosts(b) {
			c.network.SetDistance(from, to, roundTrip)
		}
	}
}

// LimitBandwidth puts a bottleneck in each direction between two groups of nodes, such as two
// datacenters. It returns those from a to b and from b to a. Heal does not remove them.
func (c *Cluster) LimitBandwidth(a, b []int, bytesPerSecond int64) (out, back *memnet.Bottleneck) {
	c.t.Helper()
	if !c.fakeTime {
		c.t.Fatal("LimitBandwidth needs the in-memory network: start the cluster inside testcluster.Test")
	}
	out = c.network.AddBottleneck(c.hosts(a), c.hosts(b), bytesPerSecond)
	back = c.network.AddBottleneck(c.hosts(b), c.hosts(a), bytesPerSecond)
	return out, back
}

func (c *Cluster) hosts(nodes []int) (hosts []string) {
	for _, i := range nodes {
		hosts = append(hosts, c.sockets.host(i))
	}
	return hosts
}

// BlockPeerPort keeps one running node from connecting to another's peer port, until the former restarts.
// Unlike CutLink, it affects neither gossip nor the connections in the other direction.
func (c *Cluster) BlockPeerPort(from, to int) { c.members[from].dialer.block(c.PeerAddr(to)) }

// Heal restores all links that CutLink blocked and removes all delays.
func (c *Cluster) Heal() { c.network.Heal() }

// SetClockOffset offsets a node's clock by d. The offset survives restarts.
func (c *Cluster) SetClockOffset(i int, d time.Duration) {
	c.members[i].clockOffsetNanos.Store(int64(d))
}

// Configure changes a node's configuration, effective at its next start.
func (c *Cluster) Configure(i int, change func(*config.Config)) { change(&c.members[i].cfg) }

// SetDiskFree sets the free space that a node's simulated 8 GiB disk reports. The first call for a
// disk takes effect only after the node restarts. On a disk of Options.DiskBytes, it calls LeaveFree.
func (c *Cluster) SetDiskFree(i int, bytes uint64) {
	m := c.members[i]
	if m.disk != nil {
		m.disk.LeaveFree(int64(bytes))
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	const total = 8 << 30
	m.fs.TestingSetDiskUsage(vfs.DiskUsage{TotalBytes: total, AvailBytes: bytes, UsedBytes: total - bytes})
}

// Disk returns the disk of a node that has a size in Options.DiskBytes. It outlasts restarts.
func (c *Cluster) Disk(i int) *memdisk.Disk {
	c.t.Helper()
	if c.members[i].disk == nil {
		c.t.Fatalf("%s has no size in Options.DiskBytes", c.Name(i))
	}
	return c.members[i].disk
}

// Log returns a node's log output, across restarts.
func (c *Cluster) Log(i int) string { return c.members[i].log.String() }

// ClientAddr is the address of a node's client port.
func (c *Cluster) ClientAddr(i int) string { return c.members[i].clientAddr }

// PeerAddr is the address of a node's peer port.
func (c *Cluster) PeerAddr(i int) string { return c.members[i].peerAddr }

// HTTPAddr is the address of a node's HTTP port.
func (c *Cluster) HTTPAddr(i int) string { return c.members[i].httpAddr }

// GossipAddr returns a node's gossip address, which is reachable only with RealGossip.
func (c *Cluster) GossipAddr(i int) string { return c.members[i].cfg.GossipAddr }
