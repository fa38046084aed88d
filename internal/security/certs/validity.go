package certs

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"slices"
	"time"

	"github.com/starling-db/starling/internal/security/identity"
)

// Validity describes how long other nodes and clients will accept the node's certificate.
type Validity struct {
	// Expires is the expiration time of the node's certificate.
	Expires time.Time
	// RenewAt is when automatic renewal is due. It is zero if the certificate comes from a file, or
	// if it expires together with its CA, so that a renewal would not extend it.
	RenewAt time.Time
	// CAExpires is the earliest expiration time among the CA certificates in the chain. It can
	// precede Expires if another tool issued the certificate.
	CAExpires time.Time
}

// Validity returns the lifetimes of the current certificate and its CA.
func (k *Manager) Validity() Validity {
	s := k.current.Load()
	v := Validity{Expires: s.nodeCert.Leaf.NotAfter, CAExpires: s.caExpires}
	switch {
	case !v.Expires.Before(v.CAExpires):
	case s.enrollment != nil:
		v.RenewAt = v.Expires.Add(-issuedCertTTL / 3)
	case !s.issuedAt.IsZero():
		v.RenewAt = s.issuedAt.Add(renewAfter)
	}
	return v
}

// chainExpiry returns the earliest expiration time among the CAs that a certificate depends on. der
// is the DER-encoded chain, leaf first. If several chains lead to trusted roots, it uses the one
// that stays valid longest. Other trusted CAs, such as the old one during a rotation, do not count.
func chainExpiry(der [][]byte, trust identity.TrustPolicy) (latest time.Time, err error) {
	presented, err := parseChain(der)
	if err != nil {
		return latest, err
	}
	intermediates := x509.NewCertPool()
	for _, cert := range presented[1:] {
		intermediates.AddCert(cert)
	}
	chains, err := presented[0].Verify(x509.VerifyOptions{
		Roots: trust.Roots, Intermediates: intermediates, CurrentTime: trust.Now(),
		KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
	})
	for _, chain := range chains {
		authorities := chain[min(1, len(chain)-1):] // a directly trusted leaf is its own CA
		first := slices.MinFunc(authorities, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) })
		if first.NotAfter.After(latest) {
			latest = first.NotAfter
		}
	}
	return latest, err
}

// TrustedCAs returns the sorted fingerprints of the trusted CA certificates. A fingerprint is the
// first 4 bytes of the SHA-256 hash, which is enough for an operator to distinguish the CAs.
func (k *Manager) TrustedCAs() (fingerprints []string) {
	s := k.current.Load()
	text := s.files[0]
	if s.enrollment != nil {
		text = s.enrollment.CACerts
	}
	roots, _ := identity.ParseCertificates(text) // the same text was parsed when it was loaded
	for _, root := range roots {
		sum := sha256.Sum256(root.Raw)
		fingerprints = append(fingerprints, hex.EncodeToString(sum[:4]))
	}
	slices.Sort(fingerprints)
	return slices.Compact(fingerprints)
}
