package clienttest

import (
	"fmt"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Stop shuts a node down gracefully: it notifies the other nodes and completes its requests in
// flight. Stop does nothing if the node is already down.
func (c *Cluster) Stop(node int) {
	c.t.Helper()
	c.checkNodes(node)
	c.inner.Stop(node)
}

// Kill simulates a power failure on a node. The other nodes are not notified, connections break,
// and unsynced data may be lost. Kill does nothing if the node is already down.
func (c *Cluster) Kill(node int) {
	c.t.Helper()
	c.checkNodes(node)
	c.inner.Crash(node)
}

// Restart starts a node with its existing data and address, stopping it first if it is running. It
// returns once the node has started. Use [Cluster.Settle] to wait until the node serves requests
// and the other nodes see it as alive.
func (c *Cluster) Restart(node int) {
	c.t.Helper()
	c.checkNodes(node)
	c.inner.Stop(node)
	c.inner.Start(node)
}

// Partition creates a network partition between the given groups of nodes, replacing any previous
// one. Nodes that are not listed form an additional group. Traffic between groups, including
// gossip, is blocked in both directions. As with TCP, data in flight on a blocked link is delivered
// when the link is restored. A client from [Cluster.ClientAt] reaches only its own group; other
// clients reach all nodes.
func (c *Cluster) Partition(groups ...[]int) {
	c.t.Helper()
	clear(c.partitionSideByNode)
	for g, group := range groups {
		c.checkNodes(group...)
		for _, node := range group {
			if c.partitionSideByNode[node] != 0 {
				c.t.Fatalf("clienttest: node %d is listed more than once", node)
			}
			c.partitionSideByNode[node] = g + 1
		}
	}
	for a, sideOfA := range c.partitionSideByNode {
		for b, sideOfB := range c.partitionSideByNode {
			switch {
			case a == b:
			case sideOfA != sideOfB:
				c.inner.CutLink(a, b)
			default:
				c.inner.RestoreLink(a, b)
			}
		}
	}
}

// Delay adds latency d to every message between a node and the other nodes, in both directions, so
// a round trip takes 2d longer. Gossip is not delayed. A duration of 0 removes the delay. If both
// ends of a link have a delay, the one set last applies.
func (c *Cluster) Delay(node int, d time.Duration) {
	c.t.Helper()
	c.checkNodes(node)
	for other := range c.Nodes() {
		if other != node {
			c.inner.SetLinkDelay(node, other, d)
			c.inner.SetLinkDelay(other, node, d)
		}
	}
}

// Heal removes all network partitions and delays. It does not restart nodes that are down.
func (c *Cluster) Heal() {
	clear(c.partitionSideByNode)
	c.inner.Heal()
}

// Settle waits until every running node serves requests and sees all reachable nodes as alive and
// all others as dead. It fails the test if this takes more than a minute.
func (c *Cluster) Settle() {
	c.t.Helper()
	deadline := time.Now().Add(testcluster.DefaultTimeout)
	for {
		reason := c.unsettledReason()
		if reason == "" {
			return
		}
		if time.Now().After(deadline) {
			c.t.Fatalf("clienttest: the cluster did not converge within %v: %s", testcluster.DefaultTimeout, reason)
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// unsettledReason explains why Settle must keep waiting: it describes a node whose view of the
// other nodes' liveness is out of date. It returns "" if there is no such node.
func (c *Cluster) unsettledReason() string {
	for observer := range c.Nodes() {
		if c.inner.Node(observer) == nil {
			continue
		}
		seen, err := c.inner.Status(observer)
		if err != nil {
			return fmt.Sprintf("%s is not responding: %v", c.inner.Name(observer), err)
		}
		known := 0
		for _, n := range seen.GetNodes() {
			subject := c.inner.Index(n.GetName())
			if subject < 0 {
				continue
			}
			known++
			reachable := c.inner.Node(subject) != nil &&
				c.partitionSideByNode[subject] == c.partitionSideByNode[observer]
			alive := n.GetLiveness() == pb.Liveness_LIVENESS_ALIVE && n.GetReady()
			gone := n.GetLiveness() == pb.Liveness_LIVENESS_DEAD || n.GetLiveness() == pb.Liveness_LIVENESS_LEFT
			if reachable && !alive || !reachable && !gone {
				return fmt.Sprintf("%s reports that %s is in state %v (ready=%v)",
					c.inner.Name(observer), n.GetName(), n.GetLiveness(), n.GetReady())
			}
		}
		if known < c.Nodes() {
			return fmt.Sprintf("%s has discovered %d of the cluster's %d nodes",
				c.inner.Name(observer), known, c.Nodes())
		}
	}
	return ""
}
