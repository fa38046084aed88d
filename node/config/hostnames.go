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
		{"http-addr", c.HTTPAddr}, {"api-addr", c.APIAddr}, {"gossip-advertise", c.GossipAdvertise},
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

// hostNameSyntax matches dot-separated labels. It is more lenient than DNS, because the resolver also
// finds names in /etc/hosts, such as a 64-character container ID.
var hostNameSyntax = regexp.MustCompile(`^([\pL\pM\pN_-]+(\.|$))+$`)

// maxHostNameBytes is the maximum length of a DNS name without its final dot.
const maxHostNameBytes = 253

// checkHostName rejects a malformed name, so that the server does not wait for that name to
// resolve. A name of digits and dots, such as "10.0.0.256", counts as a mistyped IP address. A name
// of digits alone is valid, because a container can have such a host name.
func checkHostName(host string) error {
	name := strings.TrimSuffix(host, ".")
	mistypedIP := strings.Contains(name, ".") && strings.Trim(name, "0123456789.") == ""
	if host == "" || len(name) <= maxHostNameBytes && hostNameSyntax.MatchString(host) && !mistypedIP {
		return nil
	}
	return fmt.Errorf("invalid host %q: must be a host name or an IP address", truncate(host))
}
