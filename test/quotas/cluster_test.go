package quotas

import (
	"crypto/tls"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/security/certs"
	"github.com/starling-db/starling/internal/security/identity"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// secureCluster has three nodes that enforce permissions. The users app and other may access all buckets.
type secureCluster struct {
	*testcluster.Cluster
	t      *testing.T
	admin  *client.Client
	tlsFor func(user string) *tls.Config
}

func startSecureCluster(t *testing.T) secureCluster {
	return startSecureClusterWith(t, testcluster.Options{Nodes: 3}, func(*config.Config) {})
}

func startSecureClusterWith(t *testing.T, o testcluster.Options, configure func(*config.Config)) secureCluster {
	ca := must(identity.NewAuthority("test", time.Now()))
	o.SkipWaitReady = true
	o.Configure = func(_ int, cfg *config.Config) {
		cfg.Certs, cfg.Partitions = t.TempDir(), 16
		must(0, os.WriteFile(filepath.Join(cfg.Certs, certs.CACertFile), ca.Cert, 0o600))
		must(0, os.WriteFile(filepath.Join(cfg.Certs, certs.CAKeyFile), ca.Key, 0o600))
		configure(cfg)
	}
	c := secureCluster{t: t, Cluster: testcluster.New(t, o)}
	for i := range c.Size() {
		c.Eventually("the node is ready", func() bool { return c.Node(i).NotReady() == "" })
	}
	c.tlsFor = func(user string) *tls.Config {
		name := identity.Name{Cluster: "test", Kind: identity.User, Name: user}
		pair := must(must(identity.LoadAuthority(ca.Cert, ca.Key)).Issue(name, nil, time.Now(), time.Hour))
		return &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{must(tls.X509KeyPair(pair.Cert, pair.Key))}}
	}
	c.admin = c.Client(client.WithTLS(c.tlsFor("admin")))
	for _, user := range []string{"app", "other"} {
		for _, p := range []client.Permission{client.PermissionRead, client.PermissionWrite, client.PermissionDelete} {
			must(0, c.admin.GrantRights(t.Context(), []client.Grant{{To: user, Right: p, Bucket: "*"}}))
		}
	}
	return c
}

func (c secureCluster) limitApp(change client.UserQuotaChange) {
	must(c.admin.SetUserQuota(c.t.Context(), "app", change))
	time.Sleep(measured)
}

// kv returns a client that neither retries nor chooses its node.
func (c secureCluster) kv(user string, node int) pb.KVClient {
	return pb.NewKVClient(c.dial(user, node))
}

func (c secureCluster) dial(user string, node int) *grpc.ClientConn {
	conn := must(grpc.NewClient("passthrough:///"+c.ClientAddr(node), grpc.WithContextDialer(c.Dial),
		grpc.WithTransportCredentials(credentials.NewTLS(c.tlsFor(user)))))
	c.t.Cleanup(func() { _ = conn.Close() }) // fails only if it is closed already
	return conn
}

func wantNear(t *testing.T, what string, got, want float64) {
	t.Helper()
	if math.Abs(got-want) > want/4 {
		t.Errorf("%s: got %.1f, want %.1f within 25%%", what, got, want)
	}
}

// measured is long enough for every node to measure a change.
const measured = 5 * time.Second

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func key(name any) client.Key { return client.NewKey(fmt.Sprint(name), "") }

func create(t *testing.T, db *client.Client, b client.Bucket) {
	t.Helper()
	if _, _, err := db.CreateBucket(t.Context(), b); err != nil {
		t.Fatal(err)
	}
}

func errOf[T any](_ T, err error) error { return err }

func wantOK(t *testing.T, what string, err error) {
	t.Helper()
	if err != nil {
		t.Errorf("%s: %v", what, err)
	}
}
