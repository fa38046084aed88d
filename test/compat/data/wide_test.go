package data

import (
	"fmt"
	"maps"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/test/compat/release"
	"github.com/starling-db/starling/test/long"
)

const (
	numWideNodes = 9
	// stranded is the index of the node that has the only copy of a retried write's first attempt.
	stranded = numWideNodes - 1
)

var nineReplicas = client.Datacenters{"dc0": 3, "dc1": 3, "dc2": 3}

// TestEarlierWideClustersResume starts the nine nodes of wide.tar.gz. Their placements, their archive and the
// mark of a retried write must stay in effect.
func TestEarlierWideClustersResume(t *testing.T) {
	long.Test(t)
	for _, r := range release.All {
		if r.HasRetryMarks {
			t.Run(r.Name, func(t *testing.T) {
				if *rewrite {
					generateWideGolden(t, r, r.Testdata(""))
				}
				resumeWideCluster(t, r.Testdata(""))
			})
		}
	}
}

func generateWideGolden(t *testing.T, r release.Release, golden string) {
	t.Helper()
	r.GenerateGolden(t, "../../..", "data/testdata/writer", "TestWriteWide", golden)
}

func resumeWideCluster(t *testing.T, golden string) {
	dir := t.TempDir()
	must(t, release.UnpackFile(filepath.Join(golden, "wide.tar.gz"), dir))
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(resumeTime))
		c := testcluster.New(t, testcluster.Options{
			Nodes: numWideNodes, RealDisk: true, UnstartedNodes: []int{stranded},
			Configure: func(i int, o *config.Config) {
				o.Dir, o.Partitions = filepath.Join(dir, nodeName(i)), 16
				o.Zone = fmt.Sprintf("dc%d/%d", i/3, i)
				configureArchive(dir, o)
			},
		})
		checkStrandedAttempt(t, c)

		cl := c.Client()
		_, err := cl.RestoreBucket(t.Context(), client.RestoreRequest{Bucket: "last", To: "copy", Apply: true})
		must(t, err)
		awaitRestored(t, c, "copy")
		for bucket, w := range map[string]int{"carts": 5, linearBucket: 5, "last": 8, "copy": 8} {
			checkWideBucket(t, c, bucket, w)
		}
		later, _, err := cl.CreateBucket(t.Context(), client.Bucket{Name: "later"})
		must(t, err)
		if !maps.Equal(later.Datacenters, nineReplicas) {
			t.Errorf("a new bucket has the placement %v, want the default %v", later.Datacenters, nineReplicas)
		}
	})
}

// checkStrandedAttempt overwrites a retried write until only its mark keeps its request ID in the causal
// history. It then starts the node with the first attempt, which must not return as a sibling.
func checkStrandedAttempt(t *testing.T, c *testcluster.Cluster) {
	t.Helper()
	const overwrites = 150 // a history evicts an ID after about 125
	cl, key := c.Client(), client.NewKey("retried", "")
	seen := wantValue(t, cl, "carts", key, "old").Context
	for range overwrites {
		written, err := cl.Put(t.Context(), "carts", key, []byte("new"), client.WithContext(seen))
		must(t, err)
		seen = written.Context
	}
	c.Start(stranded)
	c.WaitReady()
	wantValue(t, cl, "carts", key, "new", client.R(client.All), client.Strict())
}

// checkWideBucket checks that a bucket has its item and nine owners, and that a write waits for w of them.
func checkWideBucket(t *testing.T, c *testcluster.Cluster, bucket string, w int) {
	t.Helper()
	cl, key := c.Client(), client.NewKey("plain", "")
	wantValue(t, cl, bucket, key, "value")
	if owners, _ := c.Owners(bucket, key.Partition); len(owners) != numWideNodes {
		t.Errorf("%s has the owners %v, want all %d nodes", bucket, owners, numWideNodes)
	}
	written, err := cl.Set(t.Context(), bucket, key, []byte("successor"))
	must(t, err)
	if got := written.Acknowledged; got < w {
		t.Errorf("%d replicas acknowledged a write to %s, want at least %d", got, bucket, w)
	}
}

func wantValue(
	t *testing.T, cl *client.Client, bucket string, key client.Key, want string, opts ...client.CallOption,
) *client.Result {
	t.Helper()
	got, err := cl.Get(t.Context(), bucket, key, opts...)
	must(t, err)
	if value, err := got.Value(); string(value) != want {
		t.Errorf("%s/%v is %q (%v), want %q", bucket, key, value, err, want)
	}
	return got
}
