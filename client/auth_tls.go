package client

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/internal/base/keyfile"
	"github.com/starling-db/starling/internal/security/identity"
)

const (
	caFile      = "ca.crt"
	certSuffix  = ".crt"
	keySuffix   = ".key"
	defaultUser = "admin"
)

// LoadTLS returns a TLS configuration for [WithTLS] from a certificate directory created by
// "starling cert client" or "starling cert init". For mTLS, the directory must contain the
// certificate of exactly one user, unless it contains the admin certificate, which takes
// precedence. With [WithToken] or [WithLogin], the CA certificate (ca.crt) is sufficient. A client
// without a certificate or token can only run health checks.
//
// Nodes are verified by the names in their certificates, regardless of their addresses. The files
// are reloaded for each new connection, so you can rotate them without a restart. If a reload
// fails, the previous certificates remain in use.
func LoadTLS(dir string) (*tls.Config, error) {
	if err := keyfile.CheckPath(dir); err != nil {
		return nil, fmt.Errorf("failed to load certificates: %w", err)
	}
	first, err := readTLS(dir)
	if err != nil {
		return nil, fmt.Errorf("failed to load certificates from %s: %w", dir, err)
	}
	var last atomic.Pointer[tlsFiles]
	last.Store(first)
	reload := func() *tlsFiles {
		if next, err := readTLS(dir); err == nil {
			last.Store(next)
		}
		return last.Load()
	}
	config := identity.ClientTLSConfig(func() identity.TrustPolicy { return reload().trust })
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		files := last.Load() // already reloaded in this handshake, to verify the node's certificate
		if err := files.verifyClientCert(); err != nil {
			return nil, fmt.Errorf("%s: %w", invalidCertificateText, err)
		}
		return &files.cert, nil
	}
	return config, nil
}

const invalidCertificateText = "invalid client certificate"

// isCertificateRefusal reports whether a handshake has failed because of the client's certificate, according to a
// node's TLS alert or to verifyClientCert. gRPC keeps only the text of such errors.
func (e *Error) isCertificateRefusal() bool {
	return e.isConnectionError() && slices.ContainsFunc([]string{
		invalidCertificateText, "remote error: tls: bad certificate", "remote error: tls: expired certificate",
		"remote error: tls: unknown certificate authority",
	}, func(text string) bool { return strings.Contains(e.Message, text) })
}

// tlsFiles holds the parsed contents of a certificate directory.
type tlsFiles struct {
	trust identity.TrustPolicy
	cert  tls.Certificate // empty if there is no client certificate
}

func readTLS(dir string) (*tlsFiles, error) {
	text, err := os.ReadFile(filepath.Join(dir, caFile))
	if err != nil {
		return nil, err
	}
	roots, err := identity.ParseCertificates(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", caFile, err)
	}
	f := &tlsFiles{
		trust: identity.TrustPolicy{Roots: x509.NewCertPool(), Cluster: identity.ClusterName(roots), Now: time.Now},
	}
	for _, root := range roots {
		f.trust.Roots.AddCert(root)
	}
	user, err := certificateUser(dir)
	if err != nil || user == "" {
		return f, err
	}
	cert, err := os.ReadFile(filepath.Join(dir, user+certSuffix))
	if err != nil {
		return nil, err
	}
	key, err := identity.ReadSecret(filepath.Join(dir, user+keySuffix))
	if err != nil {
		return nil, err
	}
	if f.cert, err = tls.X509KeyPair(cert, key); err != nil {
		return nil, fmt.Errorf("%s and %s: %w", user+certSuffix, user+keySuffix, err)
	}
	name, err := identity.FromCertificate(f.cert.Leaf)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", user+certSuffix, err)
	}
	f.trust.Cluster = name.Cluster
	if err := f.verifyClientCert(); err != nil {
		return nil, fmt.Errorf("%s: %w", user+certSuffix, err)
	}
	return f, nil
}

// verifyClientCert runs the checks that a node applies to the client certificate. A node cannot
// tell the client why it rejected a certificate, so checking locally gives a better error.
func (f *tlsFiles) verifyClientCert() error {
	if f.cert.Leaf == nil {
		return nil
	}
	chain := make([]*x509.Certificate, len(f.cert.Certificate))
	for i, der := range f.cert.Certificate {
		var err error
		if chain[i], err = x509.ParseCertificate(der); err != nil {
			return err
		}
	}
	_, err := f.trust.Verify(chain, identity.User)
	return err
}

// certificateUser returns the user whose certificate the client presents, or "" if there is none.
func certificateUser(dir string) (string, error) {
	keys, err := filepath.Glob(filepath.Join(dir, "*"+keySuffix))
	if err != nil {
		return "", err
	}
	var users []string
	for _, path := range keys {
		user := strings.TrimSuffix(filepath.Base(path), keySuffix)
		text, err := os.ReadFile(filepath.Join(dir, user+certSuffix))
		if errors.Is(err, os.ErrNotExist) {
			continue
		}
		if err != nil {
			return "", err
		}
		certs, err := identity.ParseCertificates(text)
		if err != nil {
			continue // not a Starling certificate
		}
		if name, err := identity.FromCertificate(certs[0]); err == nil && name.Kind == identity.User {
			if user == defaultUser {
				return user, nil
			}
			users = append(users, user)
		}
	}
	if len(users) > 1 {
		return "", fmt.Errorf(
			"found certificates for several users (%s): use a separate directory for each user",
			strings.Join(users, ", "))
	}
	return strings.Join(users, ""), nil
}
