package tlsconn

import (
	"net"
	"net/netip"
)

// carrierGradeNAT is the shared address space of RFC 6598, which the Internet cannot reach.
var carrierGradeNAT = netip.MustParsePrefix("100.64.0.0/10")

// IsPublicAddr reports whether addr is a publicly routable IP address. It returns false for host
// names.
func IsPublicAddr(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		host = addr
	}
	ip, err := netip.ParseAddr(host)
	ip = ip.Unmap()
	return err == nil && ip.IsGlobalUnicast() && !ip.IsPrivate() && !carrierGradeNAT.Contains(ip)
}

// IsFromPublicAddr reports whether a connection comes from another machine with a public address.
func IsFromPublicAddr(c net.Conn) bool {
	remote, local := c.RemoteAddr(), c.LocalAddr()
	if remote == nil || !IsPublicAddr(remote.String()) {
		return false
	}
	if local == nil {
		return true
	}
	remoteHost, _, err := net.SplitHostPort(remote.String())
	localHost, _, localErr := net.SplitHostPort(local.String())
	return err != nil || localErr != nil || remoteHost != localHost
}
