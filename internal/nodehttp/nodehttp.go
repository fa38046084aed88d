// Package nodehttp holds the HTTP conventions that a node's handlers and their callers share: finding
// a node's HTTP port, identifying the node that answers, checking the Host header, and reading bodies.
package nodehttp

import (
	"net"
	"net/netip"
)

// IDHeader is the HTTP response header that holds the ID of the responding node. Older releases do
// not send it.
const IDHeader = "Starling-Node-Id"

// Addr returns an address at which to reach an HTTP port that listens on, or is advertised as,
// httpAddr. If the host of httpAddr is unspecified, Addr replaces it with the host of the node's
// advertised client address. If that host is a loopback address, Addr uses the host of the peer
// address instead: the client port is then usually forwarded from a container's host, where the
// HTTP port's number may belong to another node.
func Addr(httpAddr, clientAddr, peerAddr string) string {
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

// IsLoopback reports whether addr (host:port) refers to whichever machine dials it.
func IsLoopback(addr string) bool {
	ip, _ := netip.ParseAddr(Host(addr))
	return ip.IsLoopback() || Host(addr) == "localhost"
}
