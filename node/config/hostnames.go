package config

import (
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"strings"
)

// HostName is a host name in the value of a setting.
type HostName struct{ Setting, Host string }

// OwnHostNames returns the host names that must resolve before the node can start: those of the
// listen addresses and of the advertised gossip address. The node publishes its other advertised
// addresses without resolving them.
func (c Config) OwnHostNames() (names []HostName) {
	for _, a := range []struct{ key, addr string }{
		{"client-addr", c.ClientAddr}, {"peer-addr", c.PeerAddr}, {"gossip-addr", c.GossipAddr},
		{"http-addr", c.HTTPAddr}, {"gossip-advertise", c.GossipAdvertise},
	} {
		if host := hostName(a.addr); host != "" {
			names = append(names, HostName{a.key, host})
		}
	}
	return names
}

// hostName returns the host of addr (host or host:port), or "" if that is empty or an IP address.
func hostName(addr string) string {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		host = addr
	}
	if _, err := netip.ParseAddr(host); err == nil {
		return ""
	}
	return host
}

// hostNameSyntax matches dot-separated DNS labels. Like Go's resolver, it allows underscores.
var hostNameSyntax = regexp.MustCompile(`^(\w([\w-]{0,61}\w)?(\.|$))+$`)

// maxHostNameBytes is the maximum length of a DNS name without its final dot.
const maxHostNameBytes = 253

// checkHostName rejects a name that can never resolve, so that the server does not wait for it. A
// name that has only digits and dots is a mistyped IP address.
func checkHostName(host string) error {
	if host == "" || len(strings.TrimSuffix(host, ".")) <= maxHostNameBytes && hostNameSyntax.MatchString(host) &&
		strings.Trim(host, "0123456789.") != "" {
		return nil
	}
	return fmt.Errorf("invalid host %q: must be a host name or an IP address", truncate(host))
}
