//go:build unix

package compat

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/compat/release"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/proctest"
)

// TestRetriesInMixedCluster sends retries at each step of an upgrade from release 0.5. They must take effect
// once, and leave no marks until the last node can read them.
func TestRetriesInMixedCluster(t *testing.T) {
	long.Test(t)
	t.Parallel()
	current, err := proctest.Binary()
	must(t, err)
	c := proctest.New(t, proctest.Options{Name: "retries", Nodes: 3, Binary: earlierRelease(t, release.Fifth).starling})
	buckets := map[string]client.Conflict{"carts": client.ConflictSiblings, "last": client.ConflictLWW, "tags": client.ConflictMerge}
	for name, policy := range buckets {
		_, _, err := c.Client().CreateBucket(t.Context(), client.Bucket{Name: name, Conflict: policy})
		must(t, err)
	}
	numKeys := 0
	retriesLeaveMarks := func(db *client.Client) bool {
		for bucket := range buckets {
			for range 8 { // reach coordinators of both releases
				numKeys++
				checkRetryOfReplacedWrite(t, db, bucket, client.NewKey(fmt.Sprint(numKeys), "e"))
			}
		}
		return hasStoredMarks(t, c.Node(0))
	}
	for i := range c.Size() {
		if retriesLeaveMarks(c.Client()) {
			t.Fatalf("with %d upgraded nodes, a directory has a format that release 0.5 cannot open", i)
		}
		c.Terminate(proctest.WaitTimeout, i)
		c.Node(i).Process.Binary = current
		c.Restart(i)
		c.WaitReady()
	}
	db := c.Client()
	c.Within(proctest.WaitTimeout, "retries leave marks", func() bool { return retriesLeaveMarks(db) })
}

// hasStoredMarks reports whether a node's directory has the format that its first mark sets.
func hasStoredMarks(t *testing.T, n *proctest.Node) bool {
	return strings.Contains(readFile(t, filepath.Join(n.Dir, "STARLING")), "format: 7")
}

func checkRetryOfReplacedWrite(t *testing.T, db *client.Client, bucket string, key client.Key) {
	id, err := db.NewRequestID()
	must(t, err)
	retry := []client.CallOption{client.WithRequestID(id), client.WithAttempt(client.RetryAttempt)}
	_, err = db.Put(t.Context(), bucket, key, []byte("old"), retry...)
	must(t, err)
	_, err = db.Set(t.Context(), bucket, key, []byte("new"))
	must(t, err)
	_, err = db.Put(t.Context(), bucket, key, []byte("old"), retry...)
	must(t, err)
	got, err := db.Get(t.Context(), bucket, key)
	must(t, err)
	if value, err := got.Value(); string(value) != "new" {
		t.Errorf("%s/%v is %q (%v), want the newer write", bucket, key, value, err)
	}
}
