package scenario

import (
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/test/fake/memarchive"
	"github.com/starling-db/starling/test/memcluster"
)

// lossCluster has three nodes and these buckets:
//   - "single" and "jobs" have one replica, so they lose the items of the third node. "jobs" is linearizable.
//   - "safe" is linearizable and has three replicas, so it loses nothing.
//   - "default" can lose only weak writes.
type lossCluster struct {
	*testing.T
	*memcluster.Cluster
	client *client.Client
}

func withLossCluster(t *testing.T, test func(lossCluster)) {
	synctest.Test(t, func(t *testing.T) {
		key, backend, keyFile := archive.Key{1}, memarchive.New(), filepath.Join(t.TempDir(), "key")
		must(backup.Init(t.Context(), backend.Store(), key, rand.Reader))
		must(0, os.WriteFile(keyFile, []byte(key.Text()), 0o600))
		c := lossCluster{T: t, Cluster: memcluster.StartWithOptions(t, func(o *node.Options) {
			o.Config.Archive, o.Config.ArchiveKey, o.Config.Partitions = "memory", keyFile, 16
			o.OpenArchive = func(string, store.Options) (*store.Store, error) { return backend.Store(), nil }
		}, "default", "default", "default")}
		c.client = c.open(0)
		for _, b := range []client.Bucket{
			{Name: "single", N: 1}, {Name: "jobs", N: 1, Conflict: client.ConflictLinearizable},
			{Name: "safe", Conflict: client.ConflictLinearizable},
		} {
			if _, _, err := c.client.CreateBucket(t.Context(), b); err != nil {
				t.Fatal(err)
			}
		}
		test(c)
	})
}

func (c lossCluster) open(node int) *client.Client {
	cl := must(client.Open(c.Context(), c.Addrs()[node:node+1], client.DialWith(c.Dial)))
	c.Cleanup(func() { _ = cl.Close() }) // never fails
	return cl
}

// keyOn returns a key whose first owner is the named node.
func (c lossCluster) keyOn(node, bucket, prefix string) client.Key {
	for i := 0; ; i++ {
		key := client.NewKey(fmt.Sprint(prefix, i), "")
		if must(c.client.Locate(c.Context(), bucket, key.Partition)).Preference[0].Name == node {
			return key
		}
	}
}

func (c lossCluster) eventually(what string, holds func() bool) {
	c.Helper()
	for deadline := time.Now().Add(5 * time.Minute); !holds(); time.Sleep(time.Second) {
		if time.Now().After(deadline) {
			c.Fatalf("timed out waiting until %s", what)
		}
	}
}

// loseThirdNode removes the third node, and gives up its data.
func (c lossCluster) loseThirdNode() {
	c.Nodes[2].Stop()
	removal := client.Staging{Changes: []client.RingChange{{Kind: client.RemoveNode, Node: "n3"}}}
	c.eventually("the node is dead", func() bool {
		_, err := c.client.StageChanges(c.Context(), removal)
		return err == nil
	})
	if _, _, err := c.client.ApplyChanges(c.Context(), ""); err != nil {
		c.Fatal(err)
	}
	must(0, c.client.SkipNodes(c.Context(), []string{"n3"}, true, false))
	c.eventually("the rebalance ends", func() bool { return !must(c.client.DescribeRing(c.Context())).Moving })
}
