package node

import (
	"time"

	"github.com/starling-db/starling/internal/transport/nodehttp"
	"github.com/starling-db/starling/ring"
)

// APIMember describes a member that serves the HTTP API.
type APIMember struct {
	// Name and Datacenter are those of the node. Datacenter is empty if its zone names none.
	Name, Datacenter string
	// Address is the API's advertised host:port.
	Address string
	// TLSName is a name in the member's certificate, if the certificate does not cover Address.
	TLSName string
	// Alive reports whether this node believes that the member serves requests.
	Alive bool
}

// Members returns the members whose API address this node has learned from gossip. It does not block.
func (b *APIBackend) Members() (members []APIMember) {
	n := b.node
	for _, m := range n.view.Snapshot().Members() {
		attributes := n.view.Attributes(m.ID)
		member := APIMember{Name: attributes.Name, Datacenter: ring.Datacenter(attributes.Zone)}
		if m.ID == n.id {
			member.Address, member.TLSName = n.apiEndpoint()
			member.Alive = n.NotReady() == ""
		} else if peer, ok := n.view.Node(m.ID); ok {
			member.Address, member.TLSName = peer.Meta.GetApiAddr(), peer.Meta.GetApiTlsName()
			member.Alive = n.view.Alive(m.ID)
		}
		if member.Address != "" {
			members = append(members, member)
		}
	}
	return members
}

// Datacenter returns the datacenter of this node, or "" if its zone names none.
func (b *APIBackend) Datacenter() string { return ring.Datacenter(b.Config.Zone) }

// WallTime returns the time against which the node checks request IDs.
func (b *APIBackend) WallTime() time.Time { return b.node.clock.WallTime() }

// ClockProblem returns why WallTime is known to be wrong, or "".
func (b *APIBackend) ClockProblem() string { return b.node.clockSkew.ClockProblem() }

// apiEndpoint returns this node's APIMember.Address and APIMember.TLSName.
func (n *Node) apiEndpoint() (addr, tlsName string) {
	if n.apiAdvertise != "" && n.tls.api != nil {
		tlsName = n.tls.certs.AlternativeName(nodehttp.Host(n.apiAdvertise))
	}
	return n.apiAdvertise, tlsName
}
