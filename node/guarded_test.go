package node

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/starling-db/starling/internal/security/certs"
	"github.com/starling-db/starling/internal/security/identity"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// secureNode is a single-node cluster that requires TLS and enforces permissions.
type secureNode struct {
	*Node
	t         testing.TB
	authority *identity.Authority
	caCertPEM []byte
}

func startSecureNode(t testing.TB, change func(*config.Config)) *secureNode {
	t.Helper()
	return startSecureNodeWith(t, Options{}, change)
}

func startSecureNodeWith(t testing.TB, o Options, change func(*config.Config)) *secureNode {
	t.Helper()
	ca, err := identity.NewAuthority("starling", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	authority, err := identity.LoadAuthority(ca.Cert, ca.Key)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	for name, text := range map[string][]byte{certs.CACertFile: ca.Cert, certs.CAKeyFile: ca.Key} {
		if err := os.WriteFile(filepath.Join(dir, name), text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	n := startSingleNode(t, o, func(c *config.Config) {
		c.Certs = dir
		change(c)
	})
	select {
	case <-n.Ready():
	case <-time.After(time.Minute):
		t.Fatal(n.status.NotReadyReason())
	}
	return &secureNode{n, t, authority, ca.Cert}
}

func keepDefaultConfig(*config.Config) {}

// forSubtest returns a view of the node that reports failures to the subtest t.
func (g *secureNode) forSubtest(t testing.TB) *secureNode {
	return &secureNode{g.Node, t, g.authority, g.caCertPEM}
}

// kvClientFor returns a KV client that authenticates as the named user.
func (g *secureNode) kvClientFor(name string) pb.KVClient {
	return pb.NewKVClient(g.dialClientPort(g.tlsConfigFor(userIdentity(name), time.Hour)))
}

func (g *secureNode) grant(all ...*pb.Grant) {
	g.t.Helper()
	if err := g.accessControl.Manager().GrantOrRevoke(all, false); err != nil {
		g.t.Fatal(err)
	}
}

func itemKey(partition string) *pb.ItemKey {
	return &pb.ItemKey{PartitionKey: []byte(partition)}
}

// userIdentity returns the certificate identity of a user of the test cluster.
func userIdentity(name string) identity.Name {
	return identity.Name{Cluster: "starling", Kind: identity.User, Name: name}
}

func nodeIdentity(name string) identity.Name {
	return identity.Name{Cluster: "starling", Kind: identity.Node, Name: name}
}

// tlsConfigFor returns a client TLS configuration with a certificate for who, issued by the cluster's CA. If
// who is zero, it has no certificate.
func (g *secureNode) tlsConfigFor(who identity.Name, validity time.Duration) *tls.Config {
	g.t.Helper()
	c := &tls.Config{InsecureSkipVerify: true}
	if who.IsZero() {
		return c
	}
	pair, err := g.authority.Issue(who, nil, time.Now(), validity)
	if err != nil {
		g.t.Fatal(err)
	}
	cert, err := tls.X509KeyPair(pair.Cert, pair.Key)
	if err != nil {
		g.t.Fatal(err)
	}
	// Always present the certificate, so that the node validates it. By default, crypto/tls
	// withholds a certificate whose CA the server does not list.
	c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &cert, nil }
	return c
}

// dialClientPort opens a connection to the client port.
func (g *secureNode) dialClientPort(c *tls.Config) *grpc.ClientConn {
	g.t.Helper()
	conn, err := grpc.NewClient(g.Addrs().Client, grpc.WithTransportCredentials(credentials.NewTLS(c)))
	if err != nil {
		g.t.Fatal(err)
	}
	g.t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// addrsByPort returns the node's listening addresses by port name.
func (g *secureNode) addrsByPort() map[string]string {
	a := g.Addrs()
	return map[string]string{"client": a.Client, "peer": a.Peer, "gossip": a.Gossip, "http": a.HTTP}
}

// closedWithin reports whether the peer closes a connection within the timeout. It discards any data
// received.
func closedWithin(conn net.Conn, timeout time.Duration) bool {
	_ = conn.SetReadDeadline(time.Now().Add(timeout))
	_, err := io.Copy(io.Discard, conn)
	return !errors.Is(err, os.ErrDeadlineExceeded)
}
