package outages

import (
	"crypto/rand"
	"crypto/tls"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/security/certs"
	"github.com/starling-db/starling/internal/security/identity"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/dynamodb"
	"github.com/starling-db/starling/node/httpapi"
)

// Requests go to n1. The node n3 is dead or slow, and n4 can be added.
const faulty, spare = 2, 3

// fixture is a cluster of three nodes with certificates, an archive and both HTTP APIs.
type fixture struct {
	*testcluster.Cluster
	t               *testing.T
	db              *client.Client
	asAdmin, asNode *grpc.ClientConn
	http, signing   *http.Transport // with and without a client certificate
	keyID, secret   string
	variables       map[string]string
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func newFixture(t *testing.T, zones ...string) *fixture {
	ca := must(identity.NewAuthority("test", time.Now()))
	dir, keyFile := newArchive(t)
	f := &fixture{t: t, variables: map[string]string{}}
	f.Cluster = testcluster.New(t, testcluster.Options{
		Nodes: 3, SpareNodes: 1, SkipWaitReady: true,
		API: func(b *node.APIBackend) http.Handler { return dynamodb.New(b, httpapi.New(b)) },
		Configure: func(i int, c *config.Config) {
			if i < len(zones) {
				c.Zone = zones[i]
			}
			c.Certs, c.Archive, c.ArchiveKey = t.TempDir(), dir, keyFile
			c.Partitions, c.StreamShards, c.RepairInterval, c.Drills = 16, 1, 20*time.Second, config.DrillsOn
			must(0, os.WriteFile(filepath.Join(c.Certs, certs.CACertFile), ca.Cert, 0o600))
			must(0, os.WriteFile(filepath.Join(c.Certs, certs.CAKeyFile), ca.Key, 0o600))
		},
	})
	for i := range spare {
		f.Eventually("the node is ready", func() bool { return f.Node(i).NotReady() == "" })
	}
	tlsFor := func(name identity.Name) *tls.Config {
		pair := must(must(identity.LoadAuthority(ca.Cert, ca.Key)).Issue(name, nil, time.Now(), 24*time.Hour))
		return &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{must(tls.X509KeyPair(pair.Cert, pair.Key))}}
	}
	admin := tlsFor(identity.Name{Cluster: "test", Kind: identity.User, Name: "admin"})
	f.db, f.asAdmin = f.Client(client.WithTLS(admin)), f.dial(admin)
	f.asNode = f.dial(tlsFor(identity.Name{Cluster: "test", Kind: identity.Node, Name: "n2"}))
	f.http, f.signing = f.transport(admin), f.transport(&tls.Config{InsecureSkipVerify: true})
	f.keyID, f.secret = must(f.db.CreateToken(t.Context(), "admin", 24*time.Hour, client.AsAccessKey())).AccessKey()
	return f
}

func newArchive(t *testing.T) (dir, keyFile string) {
	dir, keyFile = t.TempDir(), filepath.Join(t.TempDir(), "key")
	key := must(archive.NewKey(rand.Reader))
	must(backup.Init(t.Context(), must(store.Open(dir, store.Options{})), key, rand.Reader))
	must(0, os.WriteFile(keyFile, []byte(key.Text()), 0o600))
	return dir, keyFile
}

func (f *fixture) dial(c *tls.Config) *grpc.ClientConn {
	conn := must(grpc.NewClient("passthrough:///"+f.ClientAddr(0), grpc.WithContextDialer(f.Dial),
		grpc.WithTransportCredentials(credentials.NewTLS(c))))
	f.t.Cleanup(func() { _ = conn.Close() }) // fails only if it is closed already
	return conn
}

func (f *fixture) transport(c *tls.Config) *http.Transport {
	transport := f.HTTPTransport()
	transport.TLSClientConfig = c.Clone()
	f.t.Cleanup(transport.CloseIdleConnections)
	return transport
}
