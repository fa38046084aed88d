package client

import (
	"crypto/tls"
	"slices"
	"time"
)

// A node closes a connection when its client certificate expires, which would leave the outcome of the writes in
// flight unknown. The Client therefore moves its calls to a new connection before then. It cannot tell whether the
// certificate has been replaced without a handshake, so it reconnects certificateRenewalMargin before the expiry,
// and again whenever half of the remaining time has passed.

const (
	// certificateRenewalMargin allows for clock offsets and slow calls.
	certificateRenewalMargin = 5 * time.Minute
	// minCertificateRenewalMargin ends the halving, so a certificate causes at most nine connections to a node.
	minCertificateRenewalMargin = time.Second
)

// presentedCertificate describes the client certificate of a connection.
type presentedCertificate struct{ presentedAt, expires time.Time }

// isDue reports whether it is time to replace the connection.
func (c *presentedCertificate) isDue(now time.Time) bool {
	if c == nil {
		return false
	}
	margin := min(c.expires.Sub(c.presentedAt)/2, certificateRenewalMargin)
	return margin >= minCertificateRenewalMargin && c.expires.Sub(now) <= margin
}

// observeCertificate returns a configuration that records in e the certificate of each handshake. config can be nil.
func (e *endpoint) observeCertificate(config *tls.Config) *tls.Config {
	if config == nil || config.GetClientCertificate == nil {
		return config
	}
	observed := config.Clone()
	observed.GetClientCertificate = func(request *tls.CertificateRequestInfo) (*tls.Certificate, error) {
		cert, err := config.GetClientCertificate(request)
		if err == nil && cert != nil && cert.Leaf != nil {
			e.certificate.Store(&presentedCertificate{presentedAt: time.Now(), expires: cert.Leaf.NotAfter})
		}
		return cert, err
	}
	return observed
}

// retiredEndpoint takes no new calls. At closeAt, even a node whose clock is behind has closed its connection.
type retiredEndpoint struct {
	*endpoint
	closeAt time.Time
}

// renewConnections replaces the endpoints whose certificates are about to expire. Their calls and streams continue
// until the expiry.
func (p *endpointPool) renewConnections(now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return
	}
	for addr, e := range p.endpoints {
		p.endpoints[addr] = p.renewIfDue(e, now)
		for i, spare := range p.spares[addr] {
			p.spares[addr][i] = p.renewIfDue(spare, now)
		}
	}
	p.retired = slices.DeleteFunc(p.retired, func(e retiredEndpoint) bool {
		if now.After(e.closeAt) {
			e.close()
		}
		return e.isClosed
	})
}

// renewIfDue returns the endpoint that takes the place of e, which can be e itself. The caller must hold mu.
func (p *endpointPool) renewIfDue(e *endpoint, now time.Time) *endpoint {
	certificate := e.certificate.Load()
	if !certificate.isDue(now) {
		return e
	}
	next, err := p.dialEndpoint(e.addr, e.host, e.slot)
	if err != nil {
		return e
	}
	next.probeAtNanos.Store(e.probeAtNanos.Load())
	p.retired = append(p.retired, retiredEndpoint{e, certificate.expires.Add(certificateRenewalMargin)})
	return next
}
