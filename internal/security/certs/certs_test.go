package certs

import (
	"context"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/security/identity"
)

var noon = time.Date(2030, 1, 2, 12, 0, 0, 0, time.UTC)

// testCertDir is a node's certificate directory, with the files of a new CA.
type testCertDir struct {
	t    *testing.T
	path string
	ca   identity.KeyPair
	now  time.Time
	// The node's stored metadata, and the addresses of the issuers that it knows.
	meta    map[string][]byte
	issuers []string
	// signingManager is the Manager that serves Sign requests. It is nil until serve is called.
	signingManager *Manager
}

func newTestCertDir(t *testing.T) *testCertDir {
	t.Helper()
	ca, err := identity.NewAuthority("shop", noon)
	if err != nil {
		t.Fatal(err)
	}
	d := &testCertDir{t: t, path: t.TempDir(), ca: ca, now: noon, meta: map[string][]byte{}}
	d.write(CACertFile, ca.Cert)
	d.write(CAKeyFile, ca.Key)
	return d
}

func (d *testCertDir) write(name string, text []byte) {
	d.t.Helper()
	path := filepath.Join(d.path, name)
	if text == nil {
		if err := os.Remove(path); err != nil {
			d.t.Fatal(err)
		}
		return
	}
	if err := os.WriteFile(path, text, 0o600); err != nil {
		d.t.Fatal(err)
	}
}

func (d *testCertDir) issue(n identity.Name, ttl time.Duration) identity.KeyPair {
	d.t.Helper()
	a, err := identity.LoadAuthority(d.ca.Cert, d.ca.Key)
	if err != nil {
		d.t.Fatal(err)
	}
	pair, err := a.Issue(n, nil, d.now, ttl)
	if err != nil {
		d.t.Fatal(err)
	}
	return pair
}

func (d *testCertDir) openManager() (*Manager, error) { return Open(d.t.Context(), d.options()) }

func (d *testCertDir) options() Options {
	return Options{
		Dir: d.path, Cluster: "shop", Node: "n4", Now: func() time.Time { return d.now }, Log: slog.New(slog.DiscardHandler),
		Store: d, Issuers: d,
	}
}

func (d *testCertDir) Meta(name string) ([]byte, error)        { return d.meta[name], nil }
func (d *testCertDir) SetMeta(name string, value []byte) error { d.meta[name] = value; return nil }
func (d *testCertDir) Addrs() []string                         { return d.issuers }

func (d *testCertDir) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", addr)
}

func nodeIdentity(name string) identity.Name {
	return identity.Name{Cluster: "shop", Kind: identity.Node, Name: name}
}

// TestDirectories opens the kinds of certificate directory that operators create.
func TestDirectories(t *testing.T) {
	for _, c := range []struct {
		name    string
		prepare func(*testCertDir)
		want    string // part of the error, or empty for success
	}{
		{"with the CA's key", func(*testCertDir) {}, ""},
		{"with a certificate", func(d *testCertDir) {
			pair := d.issue(nodeIdentity("n4"), time.Hour)
			d.write(CAKeyFile, nil)
			d.write(NodeCertFile, pair.Cert)
			d.write(NodeKeyFile, pair.Key)
		}, ""},
		{"one certificate for all", func(d *testCertDir) {
			pair := d.issue(nodeIdentity(identity.WildcardName), time.Hour)
			d.write(NodeCertFile, pair.Cert)
			d.write(NodeKeyFile, pair.Key)
		}, ""},
		{"a Kubernetes TLS Secret", func(d *testCertDir) {
			pair := d.issue(nodeIdentity(identity.WildcardName), time.Hour)
			d.write(CAKeyFile, nil)
			d.write(KubernetesCertFile, pair.Cert)
			d.write(KubernetesKeyFile, pair.Key)
		}, ""},
		{"tls.crt without tls.key", func(d *testCertDir) {
			d.write(CAKeyFile, nil)
			d.write(KubernetesCertFile, d.issue(nodeIdentity("n4"), time.Hour).Cert)
		}, "tls.crt and tls.key: "},
		{"an unrelated tls.crt beside the CA key", func(d *testCertDir) { d.write(KubernetesCertFile, d.ca.Cert) }, ""},
		{
			"empty", func(d *testCertDir) { d.path = t.TempDir() },
			"ca.crt is missing; create a certificate directory with starling cert init",
		},
		{
			"a client's", func(d *testCertDir) { d.write(CAKeyFile, nil) },
			"provide either node.crt and node.key, or ca.key",
		},
		{"half a pair", func(d *testCertDir) { d.write(NodeCertFile, d.ca.Cert) }, "are required together"},
		{"keys of two pairs", func(d *testCertDir) {
			d.write(NodeCertFile, d.issue(nodeIdentity("n4"), time.Hour).Cert)
			d.write(NodeKeyFile, d.issue(nodeIdentity("n4"), time.Hour).Key)
		}, "node.crt and node.key: "},
		{"another node's", func(d *testCertDir) {
			pair := d.issue(nodeIdentity("n5"), time.Hour)
			d.write(NodeCertFile, pair.Cert)
			d.write(NodeKeyFile, pair.Key)
		}, `other nodes would reject node n4: the certificate was issued to node "n5"`},
		{"expired", func(d *testCertDir) {
			pair := d.issue(nodeIdentity("n4"), time.Hour)
			d.write(NodeCertFile, pair.Cert)
			d.write(NodeKeyFile, pair.Key)
			d.now = d.now.Add(2 * time.Hour)
		}, "expired at 2030-01-02T13:00:00Z"},
		{
			"garbage", func(d *testCertDir) { d.write(CACertFile, []byte("garbage")) },
			"ca.crt: no PEM-encoded certificate found",
		},
		{"a world-readable key", func(d *testCertDir) {
			if err := os.Chmod(filepath.Join(d.path, CAKeyFile), 0o644); err != nil {
				t.Fatal(err)
			}
		}, "run chmod o="},
	} {
		t.Run(c.name, func(t *testing.T) {
			d := newTestCertDir(t)
			c.prepare(d)
			_, err := d.openManager()
			if c.want == "" && err != nil || c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)) {
				t.Errorf("%v, want %q", err, c.want)
			}
		})
	}
}

// A node renews its own certificate, and keeps using the old one while renewal fails.
func TestRenewal(t *testing.T) {
	d := newTestCertDir(t)
	k, err := d.openManager()
	if err != nil {
		t.Fatal(err)
	}
	checkReload := func(after time.Duration, want bool) {
		t.Helper()
		d.now = noon.Add(after)
		if changed, err := k.Reload(t.Context()); err != nil || changed != want {
			t.Errorf("after %v: changed %v, %v", after, changed, err)
		}
	}
	checkReload(0, false)
	checkReload(renewAfter-time.Second, false)
	checkReload(renewAfter, true)
	if want := noon.Add(renewAfter + selfIssuedTTL); !k.Expires().Equal(want) {
		t.Errorf("it expires at %v, want %v", k.Expires(), want)
	}
	checkReload(renewAfter, false)
	d.write(CAKeyFile, []byte("garbage"))
	if changed, err := k.Reload(t.Context()); err == nil || changed {
		t.Errorf("a broken key: changed %v, %v", changed, err)
	}
	if want := noon.Add(renewAfter + selfIssuedTTL); !k.Expires().Equal(want) {
		t.Errorf("then it expires at %v", k.Expires())
	}
	d.write(CAKeyFile, d.ca.Key)
	checkReload(renewAfter+time.Hour, false)
}

// Replaced certificate files take effect without a restart.
func TestReplacedFiles(t *testing.T) {
	d := newTestCertDir(t)
	d.write(CAKeyFile, nil)
	pair := d.issue(nodeIdentity("n4"), time.Hour)
	d.write(NodeCertFile, pair.Cert)
	d.write(NodeKeyFile, pair.Key)
	k, err := d.openManager()
	if err != nil {
		t.Fatal(err)
	}
	pair = d.issue(nodeIdentity("n4"), 3*time.Hour)
	d.write(NodeCertFile, pair.Cert)
	if changed, err := k.Reload(t.Context()); err == nil || changed { // the key is still the old one
		t.Errorf("half replaced: changed %v, %v", changed, err)
	}
	d.write(NodeKeyFile, pair.Key)
	if changed, err := k.Reload(t.Context()); err != nil || !changed || !k.Expires().Equal(noon.Add(3*time.Hour)) {
		t.Errorf("changed %v, %v, expires at %v", changed, err, k.Expires())
	}
}
