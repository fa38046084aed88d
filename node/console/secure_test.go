package console_test

import (
	"crypto/rand"
	"crypto/tls"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/security/certs"
	"github.com/starling-db/starling/internal/security/identity"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/console"
	"github.com/starling-db/starling/node/httpapi"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// secureCluster is a cluster of real nodes that enforce permissions and have an archive, the console and the
// HTTP API. The user "viewer" has the view permission, "reader" may read the default bucket, and "manager" may
// manage all buckets.
type secureCluster struct {
	*testcluster.Cluster
	t     *testing.T
	ca    identity.KeyPair
	admin *client.Client
}

func newSecureCluster(t *testing.T, nodes int, configure ...func(*config.Config)) secureCluster {
	c := secureCluster{t: t, ca: must(identity.NewAuthority("test", time.Now()))}
	dir, archiveDir, key := t.TempDir(), t.TempDir(), must(archive.NewKey(rand.Reader))
	must(backup.Init(t.Context(), must(store.Open(archiveDir, store.Options{})), key, rand.Reader))
	for name, data := range map[string][]byte{certs.CACertFile: c.ca.Cert, certs.CAKeyFile: c.ca.Key, "key": []byte(key.Text())} {
		must(0, os.WriteFile(filepath.Join(dir, name), data, 0o600))
	}
	c.Cluster = testcluster.New(t, testcluster.Options{
		Nodes: nodes, SkipWaitReady: true, API: httpapi.New,
		Configure: func(_ int, cfg *config.Config) {
			cfg.Certs, cfg.Archive, cfg.ArchiveKey = dir, archiveDir, filepath.Join(dir, "key")
			for _, f := range configure {
				f(cfg)
			}
		},
		Console: func(inside node.Inside) http.Handler {
			return console.New(console.Options{
				Cluster: client.Through(inside.Conn), IsEncrypted: inside.Private, User: inside.User,
				EnforcePermissions: inside.Rights, BackupsEnabled: inside.BackupsEnabled,
			})
		},
	})
	for i := range nodes {
		c.Eventually("the node is ready", func() bool { return c.Node(i).NotReady() == "" })
	}
	c.admin = c.Client(client.WithTLS(c.tlsConfig("admin")))
	must(0, c.admin.GrantRights(t.Context(), []client.Grant{
		{To: "viewer", Right: client.PermissionView}, {To: "reader", Right: client.PermissionRead, Bucket: "default"},
		{To: "manager", Right: client.PermissionManage, Bucket: "*"},
	}))
	time.Sleep(3 * time.Second) // gossip spreads the grants
	return c
}

func (c secureCluster) tlsConfig(user string) *tls.Config {
	name := identity.Name{Cluster: "test", Kind: identity.User, Name: user}
	pair := must(must(identity.LoadAuthority(c.ca.Cert, c.ca.Key)).Issue(name, nil, time.Now(), time.Hour))
	return &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{must(tls.X509KeyPair(pair.Cert, pair.Key))}}
}

// request sends a request as user to target, which is an address and a path.
func (c secureCluster) request(user, method, target, body string) (code int, page string) {
	transport := c.HTTPTransport()
	transport.TLSClientConfig = c.tlsConfig(user)
	defer transport.CloseIdleConnections()
	reply := must(transport.RoundTrip(must(http.NewRequest(method, "https://"+target, strings.NewReader(body)))))
	defer reply.Body.Close()
	return reply.StatusCode, string(must(io.ReadAll(reply.Body)))
}

// wantPage loads a page from the first node, and checks its status code and texts; see textMismatch.
func (c secureCluster) wantPage(user, path string, wantCode int, texts ...string) string {
	c.t.Helper()
	code, page := c.request(user, "GET", c.HTTPAddr(0)+path, "")
	if text := textMismatch(page, texts); code != wantCode || text != "" {
		c.t.Errorf("%s as %s: status %d, want %d; mismatch %q:\n%.9000s", path, user, code, wantCode, text, page)
	}
	return page
}
