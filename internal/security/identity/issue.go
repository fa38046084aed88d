package identity

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"
)

const (
	// caTTL is the lifetime of a CA.
	caTTL = 10 * 365 * 24 * time.Hour
	// MaxClockSkew is how far certificates are backdated, so that they are valid on machines whose
	// clocks are behind the issuer's.
	MaxClockSkew = time.Hour
)

// KeyPair is a PEM-encoded certificate and private key.
type KeyPair struct{ Cert, Key []byte }

// Authority is a certificate authority (CA) with its signing key.
type Authority struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

// NewAuthority generates a self-signed CA for a cluster.
func NewAuthority(cluster string, now time.Time) (KeyPair, error) {
	key, _, err := NewKey()
	if err != nil {
		return KeyPair{}, err
	}
	cert, err := SelfSign(cluster, key, now)
	if err != nil {
		return KeyPair{}, err
	}
	return KeyPair{Cert: cert, Key: key}, nil
}

// SelfSign returns the certificate of a cluster's CA for a private key from NewKey.
func SelfSign(cluster string, privateKey []byte, now time.Time) ([]byte, error) {
	if err := validateNameComponent(cluster); err != nil {
		return nil, err
	}
	key, err := parseKey(privateKey)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		Subject:   pkix.Name{Organization: []string{cluster}, CommonName: caNamePrefix + cluster},
		NotBefore: now.Add(-MaxClockSkew), NotAfter: now.Add(caTTL),
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true,
		KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}
	return sign(template, template, &key.PublicKey, key)
}

// LoadAuthority parses a PEM-encoded CA key and selects the matching certificate from certs.
func LoadAuthority(certs, key []byte) (*Authority, error) {
	signer, err := parseKey(key)
	if err != nil {
		return nil, err
	}
	all, err := ParseCertificates(certs)
	if err != nil {
		return nil, err
	}
	for _, cert := range all {
		if signer.PublicKey.Equal(cert.PublicKey) {
			return &Authority{cert: cert, key: signer}, nil
		}
	}
	return nil, errors.New("none of the CA certificates matches the CA key")
}

// Cluster returns the cluster name in the CA's Organization field, or "" if that field does not
// have exactly one value.
func (a *Authority) Cluster() string {
	if orgs := a.cert.Subject.Organization; len(orgs) == 1 {
		return orgs[0]
	}
	return ""
}

// caNamePrefix starts the common name of every CA that NewAuthority creates.
const caNamePrefix = "Starling CA of "

// IsFromOwnCA reports whether cert names a CA that NewAuthority created as its issuer. It verifies nothing.
func IsFromOwnCA(cert *x509.Certificate) bool {
	return strings.HasPrefix(cert.Issuer.CommonName, caNamePrefix)
}

// ClusterName returns the cluster name that NewAuthority recorded in the given CA certificates. It
// returns "" if the names differ or if another tool created any of the certificates.
func ClusterName(authorities []*x509.Certificate) (cluster string) {
	for i, cert := range authorities {
		name, ok := strings.CutPrefix(cert.Subject.CommonName, caNamePrefix)
		if !ok || i > 0 && name != cluster {
			return ""
		}
		cluster = name
	}
	return cluster
}

// Issue generates a key and a certificate for n. hosts become DNS and IP SANs, for browsers and
// other clients that verify host names.
func (a *Authority) Issue(n Name, hosts []string, now time.Time, ttl time.Duration) (KeyPair, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return KeyPair{}, fmt.Errorf("failed to generate a key: %w", err)
	}
	cert, err := a.signCertificate(n, hosts, &key.PublicKey, now, ttl)
	if err != nil {
		return KeyPair{}, err
	}
	return encodePair(cert, key)
}

// IssueForKey is like Issue, but returns a certificate for a PEM-encoded private key that exists.
func (a *Authority) IssueForKey(n Name, hosts []string, privateKey []byte, now time.Time, ttl time.Duration) ([]byte, error) {
	key, err := parseKey(privateKey)
	if err != nil {
		return nil, errors.New("the key is not a PEM-encoded ECDSA key")
	}
	return a.signCertificate(n, hosts, &key.PublicKey, now, ttl)
}

// Hosts returns the DNS names and IP addresses that a certificate lists.
func Hosts(cert *x509.Certificate) []string {
	hosts := slices.Clone(cert.DNSNames)
	for _, ip := range cert.IPAddresses {
		hosts = append(hosts, ip.String())
	}
	return hosts
}

// NewKey generates a key pair for a certificate that another machine signs with Renew. It returns
// the PEM-encoded private key and the DER-encoded public key.
func NewKey() (key, public []byte, err error) {
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, fmt.Errorf("failed to generate a key: %w", err)
	}
	if public, err = x509.MarshalPKIXPublicKey(&private.PublicKey); err != nil {
		return nil, nil, fmt.Errorf("failed to encode the key: %w", err)
	}
	pair, err := encodePair(nil, private)
	return pair.Key, public, err
}

// HasSigned reports whether this CA signed cert.
func (a *Authority) HasSigned(cert *x509.Certificate) bool {
	return cert.CheckSignatureFrom(a.cert) == nil
}

// ShouldRenew reports whether the presented certificate is due for renewal: this CA signed it, less
// than a third of ttl remains until it expires, and the CA expires later than the certificate.
func (a *Authority) ShouldRenew(presented *x509.Certificate, now time.Time, ttl time.Duration) bool {
	return a.HasSigned(presented) && presented.NotAfter.Sub(now) < ttl/3 && presented.NotAfter.Before(a.cert.NotAfter)
}

// Renew issues a certificate to replace the one that a node presented. publicKey comes from NewKey.
// Renew copies the name and hosts, so the requester cannot change its identity. This CA must have
// signed the presented certificate, because a stolen one would otherwise survive CA rotation. The
// caller is responsible for all other checks.
func (a *Authority) Renew(
	presented *x509.Certificate, publicKey []byte, now time.Time, ttl time.Duration,
) ([]byte, error) {
	name, err := FromCertificate(presented)
	if err != nil {
		return nil, err
	}
	if name.Kind != Node || name.Name == WildcardName {
		return nil, errors.New(
			"cannot renew a user or wildcard certificate: only a certificate that names one specific node can be renewed")
	}
	if !a.HasSigned(presented) {
		return nil, errors.New("the presented certificate was signed by a different CA")
	}
	key, err := x509.ParsePKIXPublicKey(publicKey)
	if err != nil {
		return nil, fmt.Errorf("invalid public key: %w", err)
	}
	if ec, ok := key.(*ecdsa.PublicKey); !ok || ec.Curve != elliptic.P256() {
		return nil, errors.New("the public key must be an ECDSA P-256 key")
	}
	return a.signCertificate(name, Hosts(presented), key, now, ttl)
}

// signCertificate signs a certificate for a public key. Its expiration is capped at that of the CA.
func (a *Authority) signCertificate(
	n Name, hosts []string, key crypto.PublicKey, now time.Time, ttl time.Duration,
) ([]byte, error) {
	if err := n.validate(); err != nil {
		return nil, err
	}
	notAfter := now.Add(ttl)
	if notAfter.After(a.cert.NotAfter) {
		notAfter = a.cert.NotAfter
	}
	if !notAfter.After(now) {
		return nil, fmt.Errorf("the CA certificate expired at %s; create a new CA",
			a.cert.NotAfter.UTC().Format(time.RFC3339))
	}
	uri, err := url.Parse(n.String())
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: string(n.Kind) + " " + n.Name}, URIs: []*url.URL{uri},
		NotBefore: now.Add(-MaxClockSkew), NotAfter: notAfter,
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}
	if n.Kind == Node {
		template.ExtKeyUsage = append(template.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
	}
	for _, host := range hosts {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else if host != "" {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	return sign(template, a.cert, key, a.key)
}

func sign(template, parent *x509.Certificate, key crypto.PublicKey, signer *ecdsa.PrivateKey) ([]byte, error) {
	der, err := x509.CreateCertificate(rand.Reader, template, parent, key, signer)
	if err != nil {
		return nil, fmt.Errorf("failed to sign the certificate: %w", err)
	}
	return certPEM(der), nil
}

func encodePair(cert []byte, key *ecdsa.PrivateKey) (KeyPair, error) {
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return KeyPair{}, fmt.Errorf("failed to encode the key: %w", err)
	}
	return KeyPair{Cert: cert, Key: keyPEM(secret)}, nil
}

func certPEM(der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
}

func keyPEM(der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})
}

// EncodeCertificates returns the concatenated PEM encoding of certs.
func EncodeCertificates(certs ...*x509.Certificate) (text []byte) {
	for _, cert := range certs {
		text = append(text, certPEM(cert.Raw)...)
	}
	return text
}

// ParseCertificates parses all certificates in PEM text. It fails if there are none.
func ParseCertificates(text []byte) (all []*x509.Certificate, err error) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			continue
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, fmt.Errorf("certificate %d: %w", len(all)+1, err)
		}
		all = append(all, cert)
	}
	if len(all) == 0 {
		return nil, errors.New("no PEM-encoded certificate found")
	}
	return all, nil
}

func parseKey(text []byte) (*ecdsa.PrivateKey, error) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if key, err := x509.ParsePKCS8PrivateKey(block.Bytes); err == nil {
			if signer, ok := key.(*ecdsa.PrivateKey); ok {
				return signer, nil
			}
			return nil, errors.New(
				"the CA key is not an ECDSA key like those created by starling cert init; to use this CA, sign node certificates with your own tools")
		}
		if key, err := x509.ParseECPrivateKey(block.Bytes); err == nil {
			return key, nil
		}
	}
	return nil, errors.New("no PEM-encoded private key found")
}
