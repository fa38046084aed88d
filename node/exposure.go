package node

import (
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/starling-db/starling/internal/security/tlsconn"
	"github.com/starling-db/starling/node/config"
)

// ErrUnprotected is the error of Start and Check if a port is meant for other machines, but neither requires
// TLS nor may serve them without it (see config.Config.Insecure). The node has then changed no file.
var ErrUnprotected = errors.New("other machines could read and modify all data without authentication")

// checkExposure returns ErrUnprotected if a port would have to refuse the machines that it listens for.
// The HTTP port is exempt, because it still serves them metrics and probes.
func checkExposure(c config.Config, hostAlias string) error {
	if c.AllowsRemotePlaintext() {
		// Only the peer port is sure to be useless: a public address may well have clients with private ones.
		if !c.Insecure && c.PeerTLS() == config.TLSOff && tlsconn.IsPublicAddr(c.PeerAddr) {
			return fmt.Errorf("%w, because peer-addr %s is a public address; require TLS with --certs "+
				"(see starling cert init), or set --insecure on", ErrUnprotected, c.PeerAddr)
		}
		return nil
	}
	var open []string
	for _, port := range []struct{ key, addr, mode string }{
		{"client-addr", c.ClientAddr, c.PortTLS()}, {"peer-addr", c.PeerAddr, c.PeerTLS()},
		{"gossip-addr", c.GossipAddr, c.PeerTLS()}, {"api-addr", c.APIAddr, c.PortTLS()},
	} {
		if port.addr == "" || port.mode == config.TLSRequire {
			continue
		}
		// This selects the same address of a host name as net.Listen does.
		bound, err := net.ResolveTCPAddr("tcp", listenAddr(port.addr, hostAlias))
		if err != nil {
			return fmt.Errorf("%s: %w", port.key, err)
		}
		if !bound.IP.IsLoopback() {
			open = append(open, port.key+" "+port.addr)
		}
	}
	if len(open) == 0 {
		return nil
	}
	useTLS := "with --certs (see starling cert init)"
	if c.Certs != "" {
		useTLS = "by removing --tls and --client-tls"
	}
	return fmt.Errorf("%w through %s; require TLS %s, or set --insecure private if you trust your private network "+
		"(--insecure on also admits public addresses)", ErrUnprotected, strings.Join(open, ", "), useTLS)
}
