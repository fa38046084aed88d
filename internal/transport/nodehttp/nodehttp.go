// Package nodehttp holds the HTTP conventions that a node's handlers and their callers share: finding
// a node's HTTP port, identifying the node that answers, checking the Host header, and reading bodies.
package nodehttp

import (
	"net"
	"net/netip"
)

// IDHeader is the HTTP response header that holds the ID of the responding node.
const IDHeader = "Starling-Node-Id"

// SpareProbe is the parameter of /readyz, and the name in the gRPC health service, for which a spare passes.
const SpareProbe = "spare"

// SpareNote follows the word "ready" in the result of a spare's probe.
const SpareNote = "is a spare, and serves no requests until it joins the cluster"

// DialAddr returns a dialable address for a node's HTTP port. httpAddr is the node's HTTP listen
// address or advertised address. If it names a specific host, DialAddr returns it unchanged.
// Otherwise, as in ":8080", DialAddr takes the host from clientAddr.
//
// If clientAddr is a loopback address, DialAddr takes the host from peerAddr instead. A loopback
// client address usually means that the node runs in a container with a forwarded client port. On
// the container's host, the HTTP port number may belong to another node.
func DialAddr(httpAddr, clientAddr, peerAddr string) string {
	host, port, err := net.SplitHostPort(httpAddr)
	if ip, _ := netip.ParseAddr(host); err != nil || host != "" && !ip.IsUnspecified() {
		return httpAddr
	}
	if IsLoopback(clientAddr) {
		return net.JoinHostPort(Host(peerAddr), port)
	}
	return net.JoinHostPort(Host(clientAddr), port)
}

// Host returns the host of addr, or "" if addr is not host:port.
func Host(addr string) string {
	host, _, _ := net.SplitHostPort(addr)
	return host
}

// IsLoopback reports whether the host in addr (host:port) is a loopback IP address or "localhost".
func IsLoopback(addr string) bool {
	ip, _ := netip.ParseAddr(Host(addr))
	return ip.IsLoopback() || Host(addr) == "localhost"
}
