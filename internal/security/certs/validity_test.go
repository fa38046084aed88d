package certs

import (
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/security/identity"
)

const day = 24 * time.Hour

func mustOpen(d *testCertDir) *Manager {
	d.t.Helper()
	k, err := d.openManager()
	if err != nil {
		d.t.Fatal(err)
	}
	return k
}

// Self-issued and enrolled certificates must be renewed at Validity().RenewAt, 30 days before they
// expire.
func TestValidityOfRenewedCertificates(t *testing.T) {
	issuer := newTestCertDir(t)
	enrolled := newJoiningDirectory(t, issuer.joinToken(nodeIdentity("n4"), issuer.startSignServer()))
	managers := map[string]*Manager{"self-issued": issuer.signingManager, "enrolled": mustOpen(enrolled)}
	for now := noon; now.Before(noon.Add(130 * day)); now = now.Add(4*day + time.Hour) {
		issuer.now, enrolled.now = now, now
		for name, k := range managers {
			due := now.After(k.Validity().RenewAt)
			changed, err := k.Reload(t.Context())
			v := k.Validity()
			if err != nil || changed != due || v.Expires.Sub(v.RenewAt) != 30*day || v.RenewAt.Before(now) {
				t.Fatalf("%s at %v: due %t, renewed %t, %+v, %v", name, now, due, changed, v, err)
			}
		}
	}
	a, b := managers["self-issued"].TrustedCAs(), managers["enrolled"].TrustedCAs()
	if len(a) != 1 || !slices.Equal(a, b) {
		t.Errorf("the nodes trust %q and %q, want the same CA", a, b)
	}
}

// A certificate that expires with its CA is never due for renewal.
func TestValidityNearCAExpiry(t *testing.T) {
	d := newTestCertDir(t)
	caExpires := mustOpen(d).Validity().CAExpires
	d.now = caExpires.Add(-10 * day)
	if v := mustOpen(d).Validity(); !v.Expires.Equal(caExpires) || !v.RenewAt.IsZero() {
		t.Errorf("got %+v, want expiration at %v and no renewal", v, caExpires)
	}
}

// A certificate issued by another tool may outlive its CA, so Validity must report the CA's
// expiration. It must ignore trusted CAs that are not in the certificate's chain.
func TestValidityOfFixedCertificate(t *testing.T) {
	d := newTestCertDir(t)
	pair := d.issue(nodeIdentity("n4"), 90*day)
	d.write(CAKeyFile, nil)
	d.write(NodeCertFile, pair.Cert)
	d.write(NodeKeyFile, pair.Key)
	expiringSoon := func(pair identity.KeyPair) []byte {
		ca, err := tls.X509KeyPair(pair.Cert, pair.Key)
		if err != nil {
			t.Fatal(err)
		}
		key := ca.PrivateKey.(*ecdsa.PrivateKey)
		ca.Leaf.NotAfter = noon.Add(5 * day)
		der, err := x509.CreateCertificate(rand.Reader, ca.Leaf, ca.Leaf, &key.PublicKey, key)
		if err != nil {
			t.Fatal(err)
		}
		return identity.EncodeCertificates(&x509.Certificate{Raw: der})
	}
	for name, test := range map[string]struct {
		trusted []byte
		soon    bool
	}{
		"own CA":       {expiringSoon(d.ca), true},
		"unrelated CA": {slices.Concat(expiringSoon(newTestCertDir(t).ca), d.ca.Cert), false},
		"extended CA":  {slices.Concat(expiringSoon(d.ca), d.ca.Cert), false},
	} {
		d.write(CACertFile, test.trusted)
		v := mustOpen(d).Validity()
		if v.CAExpires.Equal(noon.Add(5*day)) != test.soon ||
			!v.Expires.Equal(noon.Add(90*day)) || !v.RenewAt.IsZero() {
			t.Errorf("%s: got %+v, want an expiring CA: %t", name, v, test.soon)
		}
	}
}
