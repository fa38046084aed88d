package node

import (
	"context"
	"errors"
	"fmt"
	"net"

	"github.com/hashicorp/memberlist"

	"github.com/starling-db/starling/internal/membership"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/node/admission"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/fault"
)

// listeners holds the bound ports. The gossip transport binds both UDP and TCP.
type listeners struct {
	client, peer, http net.Listener
	api                net.Listener // nil if the HTTP API is off
	apiSocket          net.Listener // api without its wrappers
	gossip             memberlist.Transport
	// The addresses that clients and peers are told to dial.
	clientAdvertise, peerAdvertise, gossipAdvertise, httpAdvertise, apiAdvertise string
	// hostAlias is the name that stands for all interfaces in listen addresses, or empty. See findHostAlias.
	hostAlias string
}

// enableFaultInjection wraps the listeners and the gossip transport so that faults can be injected
// into them. listen wraps the API listener.
func (l *listeners) enableFaultInjection(faults *fault.Injector) {
	l.client, l.http = faults.WrapClientListener(l.client), faults.WrapClientListener(l.http)
	l.peer, l.gossip = faults.WrapPeerListener(l.peer), faults.WrapGossip(l.gossip)
}

// listen binds the ports and applies their connection limits.
func (n *Node) listen(ctx context.Context, undo *cleanupStack) (*listeners, error) {
	machine := n.newMachine(ctx)
	l := &listeners{gossip: n.opts.GossipTransport, hostAlias: n.hostAlias}
	if l.hostAlias != "" {
		n.log.Warn("listening on all interfaces, because --host resolves to loopback on this machine and --join names "+
			"other machines; to listen on one address, correct /etc/hosts or set --host to that address", "host", l.hostAlias)
	}
	for _, port := range []struct {
		name, addr string
		listener   *net.Listener
		bound      *string                      // receives the address that the port was bound to
		maxConns   int                          // connection limit of the port
		perAddress int                          // connection limit per public IP address; 0 means no limit
		rejected   **admission.RejectionCounter // receives the port's counter of rejected connections
	}{
		{
			"client", n.cfg.ClientAddr, &l.client, &n.addrs.Client, n.opts.FileLimit / 2,
			n.cfg.ConnectionsPerAddress, &n.connRejections.client,
		},
		{"peer", n.cfg.PeerAddr, &l.peer, &n.addrs.Peer, n.opts.FileLimit / 8, 0, &n.connRejections.peer},
		{
			"http", n.cfg.HTTPAddr, &l.http, &n.addrs.HTTP, min(n.opts.FileLimit/16, maxHTTPConns),
			n.cfg.ConnectionsPerAddress, &n.connRejections.http,
		},
		{
			"api", n.cfg.APIAddr, &l.api, &n.addrs.API, apiConnLimit(n.opts.FileLimit, n.memory.Limit),
			n.cfg.ConnectionsPerAddress, &n.connRejections.api,
		},
	} {
		*port.rejected = admission.NewRejectionCounter(port.name, n.log)
		if port.addr == "" { // only the API port is optional
			continue
		}
		listener, err := n.opts.Listen("tcp", listenAddr(port.addr, l.hostAlias))
		if err != nil {
			return nil, fmt.Errorf("failed to listen on the %s port: %w; %s",
				port.name, err, listenAdvice(port.name, port.addr, err, machine))
		}
		undo.add(func() error { return ignoreClosed(listener.Close()) })
		limit := admission.NewLimitListener
		if port.listener == &l.api {
			l.apiSocket = listener
			limit = admission.NewAPIListener
			// The limit must be the outer layer, because requests look up their connection's state in it.
			if n.cfg.Drills != config.DrillsOff {
				listener = n.faults.WrapClientListener(listener)
			}
		}
		*port.listener = limit(listener, port.maxConns, port.perAddress, n.opts.Elapsed, *port.rejected)
		*port.bound = listener.Addr().String()
	}
	n.addrs.Gossip = n.cfg.GossipAddr
	if l.gossip == nil {
		var err error
		l.gossip, n.addrs.Gossip, err = membership.Listen(context.Background(), listenAddr(n.cfg.GossipAddr, l.hostAlias), n.log)
		if err != nil {
			return nil, fmt.Errorf("%w; %s", err, listenAdvice("gossip", n.cfg.GossipAddr, err, machine))
		}
		undo.add(l.gossip.Shutdown)
	}
	if err := n.chooseAdvertised(l, machine); err != nil {
		return nil, err
	}
	n.apiAdvertise = l.apiAdvertise
	if n.cfg.Drills != config.DrillsOff {
		l.enableFaultInjection(n.faults)
		undo.add(l.gossip.Shutdown)
		n.opts.Dial = n.faults.WrapDial(n.opts.Dial)
	}
	return l, nil
}

// listenWithoutMultipath is like net.Listen, which defaults to Multipath TCP. Such sockets do not
// support ignoreNewConnections.
func listenWithoutMultipath(network, addr string) (net.Listener, error) {
	var c net.ListenConfig
	c.SetMultipathTCP(false)
	return c.Listen(context.Background(), network, addr)
}

func ignoreClosed(err error) error {
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

// selfAttributes returns the attributes that this node publishes in cluster metadata and gossip.
func (n *Node) selfAttributes(l *listeners) metadata.NodeAttributes {
	a := metadata.NodeAttributes{
		ID: n.id, Name: n.cfg.Name, Zone: n.cfg.Zone, ClientAddr: l.clientAdvertise,
		PeerAddr: l.peerAdvertise, GossipAddr: l.gossipAdvertise,
		HTTPAddr: l.httpAdvertise, Version: Version, FeatureLevel: metadata.CurrentFeatureLevel,
	}
	if n.opts.EarlierVersion != "" {
		a.Version, a.FeatureLevel = n.opts.EarlierVersion, metadata.BaseFeatureLevel
	}
	return a
}

// minFileLimit is the lower bound on the default of Options.FileLimit. It applies even if the
// operating system's limit is lower.
const minFileLimit = 128

// maxHTTPConns is the maximum number of connections on the HTTP port.
const maxHTTPConns = 128
