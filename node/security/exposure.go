package security

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/security/tlsconn"
	"github.com/starling-db/starling/node/config"
)

// ExposurePolicy determines who can connect to a node without a certificate.
type ExposurePolicy struct {
	cfg       config.Config
	dataAddrs []string // the bound addresses of the ports that serve data to clients
}

// NewExposurePolicy returns the policy for a node whose client, API and HTTP ports have the given bound
// addresses.
func NewExposurePolicy(cfg config.Config, clientAddr, apiAddr, httpAddr string) *ExposurePolicy {
	e := &ExposurePolicy{cfg: cfg, dataAddrs: []string{clientAddr, apiAddr}}
	if cfg.Console {
		e.dataAddrs = append(e.dataAddrs, httpAddr)
	}
	return e
}

// RequiresTLS reports whether c, a connection from another machine, must use TLS.
func (e *ExposurePolicy) RequiresTLS(c *tlsconn.Conn) bool {
	return !e.cfg.Insecure && (c.FromPublicAddr || !e.cfg.InsecurePrivate)
}

// DescribeOpenAccess describes who can read and write data without authentication. It returns
// "" if no remote client can.
func (e *ExposurePolicy) DescribeOpenAccess() string {
	switch {
	case !e.cfg.AllowsRemotePlaintext() || e.cfg.PortTLS() == config.TLSRequire ||
		!slices.ContainsFunc(e.dataAddrs, isRemotelyReachable):
		return ""
	case !e.cfg.Insecure:
		return "anyone on a private network who can reach node " + e.cfg.Name
	}
	return "anyone who can reach node " + e.cfg.Name
}

func isRemotelyReachable(boundAddr string) bool {
	addr, err := netip.ParseAddrPort(boundAddr)
	return err == nil && !addr.Addr().IsLoopback()
}

// openAccessWarnInterval is how often the node logs that authentication is disabled.
const openAccessWarnInterval = time.Hour

// WarnLoop logs a periodic warning while remote clients need no authentication. It starts once
// ready is closed.
func (e *ExposurePolicy) WarnLoop(ctx context.Context, ready <-chan struct{}, log *slog.Logger) {
	select {
	case <-ctx.Done():
		return
	case <-ready:
	}
	for {
		if audience := e.DescribeOpenAccess(); audience != "" {
			log.Warn("authentication is disabled: clients can read and modify all data without a certificate; "+
				"see starling cert --help", "anybody", audience)
		}
		if !workers.Sleep(ctx, openAccessWarnInterval) {
			return
		}
	}
}

// ValidateBootstrap returns an error if a member has a public address and peer TLS is off, because
// the nodes of such a cluster would reject each other's connections.
func ValidateBootstrap(cfg config.Config, members []metadata.Candidate) error {
	if cfg.Insecure || cfg.PeerTLS() != config.TLSOff {
		return nil
	}
	for _, m := range members {
		if tlsconn.IsPublicAddr(m.PeerAddr) {
			return fmt.Errorf("node %s has the public address %s, so all nodes must use TLS; "+
				"start them with --certs (see starling cert init), or with --insecure on",
				m.Name, m.PeerAddr)
		}
	}
	return nil
}
