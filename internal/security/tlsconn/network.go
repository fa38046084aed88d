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
	return isFromOtherMachine(c) && IsPublicAddr(c.RemoteAddr().String())
}

// isFromOtherMachine reports whether a connection comes from an IP address other than loopback and the
// address that it connects to. A connection without IP addresses, as on a Unix socket, is local.
func isFromOtherMachine(c net.Conn) bool {
	remote := ipOf(c.RemoteAddr())
	return remote.IsValid() && !remote.IsLoopback() && remote != ipOf(c.LocalAddr())
}

// ipOf returns the IP address of addr, or the zero value if it has none.
func ipOf(addr net.Addr) netip.Addr {
	if addr == nil {
		return netip.Addr{}
	}
	parsed, _ := netip.ParseAddrPort(addr.String())
	return parsed.Addr().Unmap()
}
