package setupcmd

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/starling-db/starling/internal/security/certs"
	"github.com/starling-db/starling/internal/security/identity"
)

const (
	certificateTTL = 365 * 24 * time.Hour
	adminUser      = "admin"
)

// issuer writes the certificates of one run. It saves each key before its certificate and signs the key that it
// finds, so neither an interruption nor a renewal replaces a key. Only a change of the CA does.
type issuer struct {
	dir       directory
	cluster   string
	authority *identity.Authority
	now       time.Time
	// renewAll replaces the certificates that are still valid too.
	renewAll bool
	// caPhase is the phase of the CA's rotation, or 0.
	caPhase int
	// firstExpiry is the earliest expiration among the certificates that ensure has seen.
	firstExpiry time.Time
}

func newPrivateKey() ([]byte, error) {
	key, _, err := identity.NewKey()
	return key, err
}

// loadAuthority loads the CA, or creates it if isNew is set and there is none.
func (i *issuer) loadAuthority(isNew bool) error {
	certPath, keyPath := i.dir.path(adminDir, certs.CACertFile), i.dir.path(adminDir, certs.CAKeyFile)
	key, err := readOrCreate(keyPath, secretMode, func() ([]byte, error) {
		if _, err := os.Stat(certPath); !isNew || !errors.Is(err, fs.ErrNotExist) {
			return nil, lostKeyError(keyPath)
		}
		return newPrivateKey()
	})
	if err != nil {
		return err
	}
	cert, err := readOrCreate(certPath, publicMode, func() ([]byte, error) {
		return identity.SelfSign(i.cluster, key, i.now)
	})
	if err != nil {
		return err
	}
	if i.authority, err = identity.LoadAuthority(cert, key); err != nil {
		return fmt.Errorf("%s: %w", i.dir.path(adminDir), err)
	}
	if name := i.authority.Cluster(); name != i.cluster {
		return fmt.Errorf("%s is the CA of the cluster %q, not of %q; give the directory the cluster's name", certPath, name, i.cluster)
	}
	return nil
}

func lostKeyError(path string) error {
	return fmt.Errorf("%s is missing; put it back, because a new key would not work with the cluster", path)
}

func readCertificates(path string) ([]*x509.Certificate, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	all, err := identity.ParseCertificates(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return all, nil
}

// ensure gives a node or user a key and a certificate that lists the required hosts. base is the path of both files
// without the extension.
func (i *issuer) ensure(base string, kind identity.Kind, name string, required ...string) error {
	cert, err := readIfExists(base + ".crt")
	if err != nil {
		return err
	}
	// The operator may have issued a certificate with further names.
	var hosts []string
	if chain, err := identity.ParseCertificates(cert); err == nil {
		hosts = identity.Hosts(chain[0])
		// Whoever has the old CA's key may have this one too.
		if i.caPhase > 1 && !i.authority.HasSigned(chain[0]) {
			if err := removeIfExists(base + ".key"); err != nil {
				return err
			}
		}
	}
	key, err := readOrCreate(base+".key", secretMode, newPrivateKey)
	if err != nil {
		return err
	}
	numListed := len(hosts)
	for _, host := range required {
		if !slices.Contains(hosts, host) {
			hosts = append(hosts, host)
		}
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil || len(hosts) > numListed || i.renewAll {
		holder := identity.Name{Cluster: i.cluster, Kind: kind, Name: name}
		if cert, err = i.authority.IssueForKey(holder, hosts, key, i.now, certificateTTL); err != nil {
			return fmt.Errorf("%s.key: %w", base, err)
		}
		if pair, err = tls.X509KeyPair(cert, key); err != nil {
			return err
		}
		if err := writeFile(base+".crt", cert, publicMode); err != nil {
			return err
		}
	}
	if i.firstExpiry.IsZero() || pair.Leaf.NotAfter.Before(i.firstExpiry) {
		i.firstExpiry = pair.Leaf.NotAfter
	}
	return nil
}

// ensureNode writes a machine's certificate directory.
func (i *issuer) ensureNode(m machine, hosts []string) error {
	source, target := i.dir.path(adminDir, certs.CACertFile), i.dir.path(m.Name, certsDir, certs.CACertFile)
	isEqual, err := copyIfMissing(source, target, publicMode)
	switch {
	case err != nil || isEqual:
	case i.renewAll || i.caPhase > 0:
		var trusted []byte
		if trusted, err = os.ReadFile(source); err == nil {
			err = writeFile(target, trusted, publicMode)
		}
	default:
		i.dir.env.Notef("Warning: %s differs from %s, and was kept. To replace it, run %s.", target, source, i.dir.command("--renew"))
	}
	if err != nil {
		return err
	}
	return i.ensure(i.dir.path(m.Name, certsDir, "node"), identity.Node, m.Name, append([]string{m.Host}, hosts...)...)
}
