package node

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/starling-db/starling/internal/membership/addressing"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/transport/nodehttp"
	"github.com/starling-db/starling/node/config"
)

// seedLookupTimeout limits how long a starting node resolves --join to choose its addresses.
const seedLookupTimeout = 5 * time.Second

// machine reads what the choice of addresses depends on. It reads each fact on first use, so a node with
// explicit addresses makes no system call or DNS query.
type machine struct {
	locals  func() ([]addressing.Local, error)
	seeds   func() []addressing.Seed
	members func() []metadata.NodeAttributes
}

func (n *Node) newMachine(ctx context.Context) machine {
	return machine{
		locals:  sync.OnceValues(localAddresses),
		seeds:   sync.OnceValue(func() []addressing.Seed { return resolveSeeds(ctx, n.cfg.Join) }),
		members: sync.OnceValue(func() []metadata.NodeAttributes { return metadata.StoredMembers(n.store) }),
	}
}

// findHostAlias returns the --host name if the hosts file maps it to loopback although the cluster spans several
// machines, and otherwise "". The node then listens on all interfaces, so that the name leads to it both from
// this machine and from the others.
func findHostAlias(ctx context.Context, c config.Config) string {
	name := c.Host()
	if _, err := netip.ParseAddr(name); name == "" || err == nil {
		return ""
	}
	ips := lookUp(ctx, name)
	if !slices.ContainsFunc(ips, netip.Addr.IsLoopback) || !addressing.IsHostsFileAlias(name, ips, resolveSeeds(ctx, c.Join)) {
		return ""
	}
	return name
}

// listenAddr returns the address to bind for a configured one.
func listenAddr(addr, hostAlias string) string {
	if host, port, err := net.SplitHostPort(addr); err == nil && host == hostAlias {
		return ":" + port
	}
	return addr
}

// electionAddr returns the address that makes this node the bootstrap node if it is the first in join.
//
// A --join address that merely resolves to loopback does not elect a node that advertises another address,
// because "localhost" would elect every node. Only the node's own --host name does.
func (l *listeners) electionAddr(join []string) string {
	if _, port, _ := net.SplitHostPort(l.gossipAdvertise); l.hostAlias != "" && len(join) > 0 &&
		strings.EqualFold(join[0], net.JoinHostPort(l.hostAlias, port)) {
		return join[0]
	}
	return l.gossipAdvertise
}

// advertisedPort is one of the ports whose advertised address does not derive from another's.
type advertisedPort struct {
	name            string
	bound, override string // the listen address, and the --*-advertise setting
	stored          func(metadata.NodeAttributes) string
	to              *string // receives the address to advertise
}

// chooseAdvertised derives the advertised addresses from the bound addresses.
func (n *Node) chooseAdvertised(l *listeners, m machine) (err error) {
	type attributes = metadata.NodeAttributes
	for _, p := range []advertisedPort{
		{"client", n.addrs.Client, n.cfg.ClientAdvertise, func(a attributes) string { return a.ClientAddr }, &l.clientAdvertise},
		{"peer", n.addrs.Peer, n.cfg.PeerAdvertise, func(a attributes) string { return a.PeerAddr }, &l.peerAdvertise},
		{"gossip", n.addrs.Gossip, n.cfg.GossipAdvertise, func(a attributes) string { return a.GossipAddr }, &l.gossipAdvertise},
	} {
		// Advertise asks for the interfaces only if it has to choose.
		if *p.to, err = config.Advertise(p.bound, p.override, func() ([]net.Addr, error) { return n.choose(p, m) }); err != nil {
			return err
		}
	}
	if n.cfg.ClientAdvertise == "" && addressing.IsLoopback(l.clientAdvertise) && !addressing.IsLoopback(l.peerAdvertise) {
		n.log.Warn("only clients on this machine can connect; to admit others, set --host or --client-addr",
			"client_addr", l.clientAdvertise, "peer_addr", l.peerAdvertise)
	}
	httpAddr := nodehttp.DialAddr(n.addrs.HTTP, l.clientAdvertise, l.peerAdvertise)
	l.httpAdvertise, err = config.Advertise(httpAddr, n.cfg.HTTPAdvertise, net.InterfaceAddrs)
	if err != nil || n.addrs.API == "" {
		return err
	}
	apiAddr := nodehttp.DialAddr(n.addrs.API, l.clientAdvertise, l.peerAdvertise)
	l.apiAdvertise, err = config.Advertise(apiAddr, n.cfg.APIAdvertise, net.InterfaceAddrs)
	return err
}

// choose returns the address to advertise for a port that listens on all interfaces, or none.
func (n *Node) choose(p advertisedPort, m machine) ([]net.Addr, error) {
	locals, err := m.locals()
	if err != nil {
		return nil, err
	}
	bound, _ := netip.ParseAddrPort(p.bound)
	port := addressing.Port{Number: bound.Port()}
	for _, member := range m.members() {
		if member.ID == n.id {
			port.Stored = p.stored(member)
		} else {
			port.Taken = append(port.Taken, p.stored(member))
		}
	}
	if !port.KeepsStored(locals) { // a member's restart must not wait for DNS
		port.Routes = routesTo(m.seeds())
	}
	c, ok := addressing.Choose(port, locals)
	if !ok {
		return nil, nil
	}
	n.log.Info("chose an address to advertise", "port", p.name, "ip", c.IP.String(), "interface", c.Interface,
		"reason", c.Reason, "override_with", "--"+p.name+"-advertise")
	return []net.Addr{&net.IPNet{IP: c.IP.AsSlice(), Mask: net.CIDRMask(c.IP.BitLen(), c.IP.BitLen())}}, nil
}

// localAddresses lists this machine's addresses in the order of net.InterfaceAddrs. On Linux, that is by
// address family first, so a loop over the interfaces would give another order.
func localAddresses() (locals []addressing.Local, err error) {
	order, err := net.InterfaceAddrs()
	interfaces, listErr := net.Interfaces()
	if err = cmp.Or(err, listErr); err != nil {
		return nil, err
	}
	for _, iface := range interfaces {
		addrs, _ := iface.Addrs() // the interface may be gone
		for _, a := range addrs {
			locals = append(locals, addressing.Local{IP: ipOf(a), Interface: iface.Name, NoCarrier: iface.Flags&net.FlagRunning == 0})
		}
	}
	position := make(map[netip.Addr]int)
	for i, a := range slices.Backward(order) {
		position[ipOf(a)] = i
	}
	slices.SortStableFunc(locals, func(a, b addressing.Local) int { return position[a.IP] - position[b.IP] })
	return locals, nil
}

func ipOf(a net.Addr) netip.Addr {
	prefix, _ := netip.ParsePrefix(a.String())
	return prefix.Addr().Unmap()
}

func resolveSeeds(ctx context.Context, join []string) (seeds []addressing.Seed) {
	ctx, cancel := context.WithTimeout(ctx, seedLookupTimeout)
	defer cancel()
	for _, addr := range join {
		seeds = append(seeds, addressing.Seed{Addr: addr, IPs: lookUp(ctx, nodehttp.Host(addr))})
	}
	return seeds
}

// lookUp returns the addresses of host, or none. IPv4 comes first, as it does for a listen address.
func lookUp(ctx context.Context, host string) []netip.Addr {
	ips, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	for i, ip := range ips {
		ips[i] = ip.Unmap()
	}
	slices.SortFunc(ips, netip.Addr.Compare)
	return ips
}

// routesTo asks the kernel for the source address of each seed. Connecting a UDP socket sends no packet.
func routesTo(seeds []addressing.Seed) (routes []addressing.Route) {
	for _, seed := range seeds {
		for _, ip := range seed.IPs {
			conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(ip, 1)))
			if err != nil {
				continue // there is no route
			}
			from, _ := netip.ParseAddrPort(conn.LocalAddr().String())
			routes = append(routes, addressing.Route{To: ip, From: from.Addr().Unmap()})
			_ = conn.Close()
		}
	}
	return routes
}

// listenAdvice says what to change after a failure to listen on addr, the address of the named port.
func listenAdvice(port, addr string, err error, m machine) string {
	// memberlist reports only the text of the error.
	if !strings.Contains(err.Error(), syscall.EADDRNOTAVAIL.Error()) {
		return "choose another address with --" + port + "-addr"
	}
	locals, _ := m.locals()
	own := []string{}
	for _, l := range locals {
		if l.IP.IsGlobalUnicast() {
			own = append(own, l.IP.String())
		}
	}
	return fmt.Sprintf("%s is not among this machine's addresses %v; set --host or --%s-addr to one of them, or, "+
		"if it is forwarded to this machine like a cloud's public address, set --host to 0.0.0.0 and the --client-advertise, "+
		"--peer-advertise and --gossip-advertise settings to %[1]s", nodehttp.Host(addr), own, port)
}
