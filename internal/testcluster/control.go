package testcluster

import (
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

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

// Heal restores all links that CutLink blocked and removes all delays.
func (c *Cluster) Heal() { c.network.Heal() }

// SetClockOffset offsets a node's clock by d. The offset survives restarts.
func (c *Cluster) SetClockOffset(i int, d time.Duration) {
	c.members[i].clockOffsetNanos.Store(int64(d))
}

// Configure changes a node's configuration, effective at its next start.
func (c *Cluster) Configure(i int, change func(*config.Config)) { change(&c.members[i].cfg) }

// SetDiskFree sets the free space that a node's simulated 8 GiB disk reports. The first call for a
// disk takes effect only after the node restarts.
func (c *Cluster) SetDiskFree(i int, bytes uint64) {
	m := c.members[i]
	m.mu.Lock()
	defer m.mu.Unlock()
	const total = 8 << 30
	m.fs.TestingSetDiskUsage(vfs.DiskUsage{TotalBytes: total, AvailBytes: bytes, UsedBytes: total - bytes})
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
