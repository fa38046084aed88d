package nodehttp

import (
	"net"
	"slices"
	"strings"
)

// IsAllowedHost reports whether hostport is an acceptable Host header for a plaintext request. To
// prevent DNS rebinding attacks, it accepts only IP addresses, the machine's own names, and names
// that cannot belong to a public website (names without a dot, and *.localhost).
func IsAllowedHost(hostport string, ownNames []string) bool {
	host := hostport
	if h, _, err := net.SplitHostPort(hostport); err == nil {
		host = h
	}
	host = strings.TrimSuffix(strings.ToLower(strings.Trim(host, "[]")), ".")
	return net.ParseIP(host) != nil || !strings.Contains(host, ".") || strings.HasSuffix(host, ".localhost") ||
		slices.ContainsFunc(ownNames, func(own string) bool { return strings.EqualFold(own, host) })
}
