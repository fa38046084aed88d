package node

import (
	"net"
	"slices"
	"strings"

	"github.com/starling-db/starling/internal/base/retrylog"
	"github.com/starling-db/starling/internal/membership"
	"github.com/starling-db/starling/internal/membership/addressing"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/ring"
)

// maxAddressMistakes limits the mistakes in one report. The nodes of a cluster usually share theirs.
const maxAddressMistakes = 2

// explainWait implements metadata.Options.ExplainWait.
func (n *Node) explainWait(awaitsBootstrapNode bool) string {
	s := addressing.Search{Self: n.addressesOf(n.id), Seeds: n.membership.Seeds(), OtherPorts: n.otherPorts()}
	foundCluster := false
	for _, peer := range n.gossipTable.Nodes() {
		if peer.State == membership.Alive {
			s.Peers = append(s.Peers, n.addressesOf(peer.ID))
			foundCluster = foundCluster || len(peer.Meta.GetClusterId()) > 0
		}
	}
	var texts []string
	if text := (releaseGuard{n}).obstacle(func(ring.NodeID) bool { return true }); text != "" && !foundCluster {
		texts = append(texts, text)
	}
	if awaitsBootstrapNode && len(s.Seeds) > 0 {
		texts = append(texts, s.Election())
	}
	mistakes := addressing.Mistakes(append([]addressing.Node{s.Self}, s.Peers...), s.Seeds)
	if len(mistakes) > 0 && (mistakes[0].Node == s.Self.Name || !foundCluster) {
		texts = append(texts, mistakes[0].String()) // this node's, if it has one
	}
	if !foundCluster { // one seed is enough to find a cluster, and the others may be gone for good
		texts = append(texts, s.SeedFailures()...)
	}
	return strings.Join(texts, "; ")
}

// addressesOf returns the addresses that a node advertises. The gossip address is resolved if it is known.
func (n *Node) addressesOf(id ring.NodeID) addressing.Node {
	a := n.view.Attributes(id)
	node := addressing.Node{Name: a.Name, Peer: a.PeerAddr, Gossip: a.GossipAddr, Down: true}
	if id == n.id {
		node.Gossip, node.Down = n.membership.Addr(), false
	} else if peer, ok := n.gossipTable.Node(id); ok {
		node.Gossip, node.Down = peer.Addr, peer.State != membership.Alive
	}
	return node
}

// otherPorts returns the names of the ports that are easily mistaken for the gossip port, by number.
func (n *Node) otherPorts() map[string]string {
	names := make(map[string]string)
	for _, p := range [][2]string{{"client", n.addrs.Client}, {"peer", n.addrs.Peer}, {"HTTP", n.addrs.HTTP}, {"API", n.addrs.API}} {
		if _, number, err := net.SplitHostPort(p[1]); err == nil {
			names[number] = p[0]
		}
	}
	return names
}

// addressMistakes describes the advertised addresses that explain why this node and the members do not reach
// each other.
func (n *Node) addressMistakes() (texts []string) {
	snap := n.metadataManager.Snapshot()
	nodes, ids := []addressing.Node{n.addressesOf(n.id)}, []ring.NodeID{n.id}
	for _, m := range snap.Members() {
		if m.ID != n.id {
			nodes, ids = append(nodes, n.addressesOf(m.ID)), append(ids, m.ID)
		}
	}
	for _, m := range addressing.Mistakes(nodes, nil) {
		id := ids[slices.IndexFunc(nodes, func(node addressing.Node) bool { return node.Name == m.Node })]
		if len(texts) < maxAddressMistakes && (m.Certain || n.seemsUnreachable(snap, id)) {
			texts = append(texts, m.String())
		}
	}
	return texts
}

// seemsUnreachable reports whether this node fails to reach a member or, for its own ID, is pinged by none.
func (n *Node) seemsUnreachable(snap *metadata.Snapshot, id ring.NodeID) bool {
	if id != n.id {
		state := n.failureDetector.State(id)
		return state != membership.Alive && state != membership.Left
	}
	members := snap.Members()
	return len(members) > 1 && snap.IsMember(id) &&
		!slices.ContainsFunc(members, func(m ring.Member) bool { return n.prober.PingedBy(m.ID) })
}

func (n *Node) logAddressMistakes() {
	for _, text := range n.addressMistakes() {
		retrylog.Warn(n.log, "an advertised address is probably wrong", "problem", text)
	}
}
