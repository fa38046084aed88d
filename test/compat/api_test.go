//go:build unix

package compat

import (
	"context"
	"encoding/json"
	"net"
	"net/http"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/dynamodb"
	"github.com/starling-db/starling/node/httpapi"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/compat/release"
	"github.com/starling-db/starling/test/memcluster"
)

// TestAPIsAreCompatible compares the responses of the HTTP and DynamoDB APIs with those of each
// release, for data of every kind. The data is newly written, opened in the release's data directory,
// or restored from its archive.
func TestAPIsAreCompatible(t *testing.T) {
	release.Each(t, func(t *testing.T, r release.Release) {
		if !r.HasAPIPort {
			t.Skip("the release has no API port")
		}
		if *rewrite {
			recordAPI(t, r)
		}
		run := func(name string, o apiNodeOptions, test func(*testing.T, *apiNode)) {
			t.Run(name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { test(t, startAPINode(t, r, o)) })
			})
		}
		run("new data", apiNodeOptions{}, func(t *testing.T, n *apiNode) {
			must(t, n.admin.SetArchiving(t.Context(), true))
			setBucketDefaults(t, r, n.admin)
			n.compare(r, "write", "read")
			time.Sleep(time.Minute)
			n.compare(r, "update")
		})
		run("data directory", apiNodeOptions{oldData: true}, func(t *testing.T, n *apiNode) {
			n.awaitIndexCounts()
			n.compare(r, "read", "update")
		})
		run("users", apiNodeOptions{oldData: true, requireTLS: true}, func(t *testing.T, n *apiNode) {
			checkUser(t, n)
			if r.HasQuotas {
				checkUserQuota(t, n)
			}
		})
		run("archive", apiNodeOptions{}, func(t *testing.T, n *apiNode) {
			_, err := n.admin.RestoreCluster(t.Context(), client.ClusterRestoreRequest{Apply: true})
			must(t, err)
			time.Sleep(time.Minute)
			n.compare(r, "read")
			_, err = n.admin.Login(t.Context(), userName, userPassword)
			must(t, err)
		})
	})
}

func transcriptFile(r release.Release, script string) string {
	return r.Testdata("api-" + script + ".txt")
}

// apiAddr is the address of an apiNode's API port on the in-memory network.
const apiAddr = "127.0.0.1:7404"

// apiNode is a node of the current version, with the archive and the certificates of a snapshot.
type apiNode struct {
	apiSession
	admin *client.Client
	store *storage.Store
}

type apiNodeOptions struct {
	oldData    bool // start from the snapshot's data directory instead of an empty one
	requireTLS bool
}

// openSnapshot unpacks the release's snapshot, and advances the fake clock to shortly after it was
// taken. Its leases, tokens and certificates are therefore valid on any date.
func openSnapshot(t *testing.T, r release.Release) (dir string, vars map[string]string) {
	dir = t.TempDir()
	must(t, release.UnpackFile(r.Testdata(snapshotFile), dir))
	must(t, json.Unmarshal([]byte(readFile(t, filepath.Join(dir, snapshotVars))), &vars))
	stopped, err := time.Parse(time.RFC3339, vars["stopped"])
	must(t, err)
	time.Sleep(time.Until(stopped.Add(10 * time.Second)))
	return dir, vars
}

func startAPINode(t *testing.T, r release.Release, opts apiNodeOptions) *apiNode {
	dir, vars := openSnapshot(t, r)
	n := &apiNode{apiSession: apiSession{t: t, url: "https://" + apiAddr, vars: vars}}
	c := memcluster.StartWithOptions(t, func(o *node.Options) {
		o.API = func(b *node.APIBackend) http.Handler { return dynamodb.New(b, httpapi.New(b)) }
		o.Config.APIAddr = apiAddr
		o.Config.Partitions = 16
		o.Config.Certs = filepath.Join(dir, snapshotCerts)
		o.Config.Archive = filepath.Join(dir, snapshotArchive)
		o.Config.ArchiveKey = filepath.Join(dir, snapshotArchiveKey)
		if !opts.requireTLS {
			o.Config.ClientTLS = config.TLSAccept
			n.url = "http://" + apiAddr
		}
		if opts.oldData {
			o.FS = vfs.NewMem()
			_, err := vfs.Clone(vfs.Default, o.FS, filepath.Join(dir, snapshotData), o.Config.Dir)
			must(t, err)
		} else if r.HasQuotas {
			o.Config.StreamShards = snapshotShards // an existing stream must keep its shards without the setting
		}
	}, snapshotZone(r))
	n.store = c.Nodes[0].Real().Store()
	tlsConfig, err := client.LoadTLS(filepath.Join(dir, snapshotCerts))
	must(t, err)
	n.admin, err = client.Open(t.Context(), c.Addrs(), client.DialWith(c.Dial), client.WithTLS(tlsConfig))
	must(t, err)
	t.Cleanup(func() { _ = n.admin.Close() })
	anonymous := tlsConfig.Clone()
	anonymous.GetClientCertificate = nil
	n.client = &http.Client{Transport: &http.Transport{
		TLSClientConfig: anonymous,
		DialContext:     func(ctx context.Context, _, addr string) (net.Conn, error) { return c.Dial(ctx, addr) },
	}}
	return n
}

// awaitIndexCounts waits until the node has counted the items of its indexes, which it does after an upgrade.
func (n *apiNode) awaitIndexCounts() {
	store := n.store.Indexes()
	deadline := time.Now().Add(10 * time.Second)
	for id := range store.Progress() {
		for _, counted := store.Counts(id); !counted; _, counted = store.Counts(id) {
			if time.Now().After(deadline) {
				n.t.Fatalf("index %v has no counts", id)
			}
			time.Sleep(10 * time.Millisecond)
		}
	}
}

func (n *apiNode) compare(r release.Release, scripts ...string) {
	for _, script := range scripts {
		compareTranscript(n.t, transcriptFile(r, script), n.runScript(r, script))
	}
}
