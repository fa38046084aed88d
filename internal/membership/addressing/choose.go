// Package addressing decides which address a node advertises, and explains the mistakes in addresses that
// keep nodes apart. It does no I/O: package node reads the interfaces, routes and DNS answers.
package addressing

import (
	"fmt"
	"net/netip"
	"regexp"
	"slices"
)

// Local is one IP address of this machine.
type Local struct {
	IP        netip.Addr
	Interface string
	// NoCarrier is true if the interface is down or has no link.
	NoCarrier bool
}

// Port describes a port that listens on all interfaces, and has no setting for its advertised address.
type Port struct {
	Number uint16
	// Stored is the host:port that the node advertised as a member before it restarted, or empty.
	Stored string
	// Taken lists the addresses that the other members advertise for the same purpose.
	Taken []string
	// Routes lead to the addresses in --join.
	Routes []Route
}

// Route is the local address from which this machine would connect to one address in --join.
type Route struct{ To, From netip.Addr }

// Choice is an address to advertise, with the reason for the log.
type Choice struct {
	Local
	Reason string
}

// Choose selects the address to advertise for a port. locals must be in the order of net.InterfaceAddrs,
// which breaks ties. ok is false if no address is usable.
//
// The stored address comes first, because it is known to work. Neither a new interface nor an upgrade may
// move a member to another network.
func Choose(p Port, locals []Local) (c Choice, ok bool) {
	kept, whyNot := p.findStored(locals)
	if p.KeepsStored(locals) {
		return Choice{kept, "the node advertised it before the restart"}, true
	}
	if c, ok = followRoute(p.Routes, locals); !ok {
		c.Local, ok = Best(locals)
		c.Reason = "it is the first of the most suitable addresses; private ones are preferred"
	}
	if kept.NoCarrier && c.class() < ordinary {
		// The link may only be slow to come up after a reboot, and no other address would work.
		return Choice{kept, "the node advertised it before the restart, and no other interface has a carrier"}, true
	}
	if whyNot != "" {
		c.Reason += fmt.Sprintf("; the previous address %s %s", p.Stored, whyNot)
	}
	return c, ok
}

// KeepsStored reports whether Choose selects the stored address, whatever the routes are.
func (p Port) KeepsStored(locals []Local) bool {
	kept, whyNot := p.findStored(locals)
	return kept.IP.IsValid() && whyNot == ""
}

// findStored returns the stored address if this machine still has it and no other member claims it. whyNot
// is set if the node had an address that it should give up.
func (p Port) findStored(locals []Local) (kept Local, whyNot string) {
	stored, err := netip.ParseAddrPort(p.Stored)
	// A node that listened on loopback and now listens on all interfaces is meant to become reachable.
	if err != nil || stored.Addr().IsLoopback() {
		return Local{}, ""
	}
	kept, found := find(locals, stored.Addr())
	switch {
	case !found:
		return Local{}, "is on no interface"
	case slices.Contains(p.Taken, netip.AddrPortFrom(kept.IP, p.Number).String()):
		return Local{}, "is also advertised by another member"
	case kept.NoCarrier:
		return kept, "is on " + kept.Interface + ", which has no carrier"
	}
	return kept, ""
}

// followRoute prefers an address that --join lists, because the other nodes expect this node there.
func followRoute(routes []Route, locals []Local) (Choice, bool) {
	for _, r := range routes {
		if l, found := find(locals, r.To); found && l.IP.IsGlobalUnicast() {
			return Choice{l, "--join lists it"}, true
		}
	}
	for _, r := range routes {
		if l, found := find(locals, r.From); found && l.IP.IsGlobalUnicast() && !l.NoCarrier {
			return Choice{l, fmt.Sprintf("it is on the route to the --join address %s", r.To)}, true
		}
	}
	return Choice{}, false
}

// find returns the entry for ip, with a carrier if several interfaces have that address.
func find(locals []Local, ip netip.Addr) (l Local, found bool) {
	for _, candidate := range locals {
		if candidate.IP == ip && (!found || l.NoCarrier) {
			l, found = candidate, true
		}
	}
	return l, found
}

// Best returns the first private address, or else the first public one. It resorts to an interface without
// a carrier, then to a container bridge and then to loopback only if there is nothing better.
func Best(locals []Local) (best Local, ok bool) {
	for _, l := range locals {
		if l.class() > best.class() || l.class() == best.class() && l.IP.IsPrivate() && !best.IP.IsPrivate() {
			best = l
		}
	}
	return best, best.class() > unusable
}

// class orders addresses by how likely another machine is to reach them.
type class int

const (
	unusable class = iota // such as a link-local address, which is meaningless without its interface
	loopback
	onContainerBridge
	withoutCarrier
	ordinary
)

// containerBridge matches the interfaces that container and VM managers create. It goes by name, because a
// machine's main interface can be a bridge too, such as br0 or vmbr0.
var containerBridge = regexp.MustCompile(
	`^(docker.*|br-[0-9a-f]{12}|(podman|cni|cni-podman|nerdctl|virbr|lxcbr|lxdbr|incusbr)[0-9]+|kube-(bridge|ipvs0))$`)

func (l Local) class() class {
	switch {
	case l.IP.IsLoopback():
		return loopback
	case !l.IP.IsGlobalUnicast():
		return unusable
	case containerBridge.MatchString(l.Interface):
		return onContainerBridge
	case l.NoCarrier:
		return withoutCarrier
	}
	return ordinary
}

// IsHostsFileAlias reports whether a node's host name resolves to loopback only because the distribution's
// hosts file maps the machine's own name there, as Debian's does to 127.0.1.1. ips are the addresses of the
// name. The name is an alias only if --join leads to other machines; a seed that does not resolve may.
func IsHostsFileAlias(name string, ips []netip.Addr, seeds []Seed) bool {
	if isLoopbackHost(name) || len(ips) == 0 || slices.ContainsFunc(ips, isNotLoopback) {
		return false
	}
	return slices.ContainsFunc(seeds, func(s Seed) bool {
		return len(s.IPs) == 0 || slices.ContainsFunc(s.IPs, isNotLoopback)
	})
}

func isNotLoopback(ip netip.Addr) bool { return !ip.IsLoopback() }
