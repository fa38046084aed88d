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

// TestDowngradeAndUpgrade downgrades a node to the latest release and upgrades it again. That
// release must accept writes and read all values, including those in blob files (value separation).
// Its writes must not leave a stale bucket size behind. Neither retries nor encryption may prevent the downgrade.
func TestDowngradeAndUpgrade(t *testing.T) {
	long.Test(t)
	t.Parallel()
	release.Latest(t, downgradeAndUpgrade)
}

func downgradeAndUpgrade(t *testing.T, r release.Release) {
	earlier := earlierRelease(t, r)
	c := proctest.New(t, proctest.Options{Name: "back", Nodes: 1})
	node, currentBinary := c.Node(0), c.Node(0).Process.Binary
	const items, part = 300, 50
	want, contexts := make([]string, items), make([]client.Context, items)
	write := func(cl *client.Client, round int) {
		for i := round * part; i < items; i++ {
			want[i] = fmt.Sprint(round, strings.Repeat(fmt.Sprint(" ", i), 300+round))
			if _, err := cl.Put(t.Context(), "default", client.NewKey(fmt.Sprint(i), ""),
				[]byte(want[i]), client.WithContext(contexts[i])); err != nil {
				t.Fatal(err)
			}
		}
	}
	read := func(cl *client.Client, when string) {
		for i := range items {
			got, err := cl.Get(t.Context(), "default", client.NewKey(fmt.Sprint(i), ""))
			if err != nil || len(got.Versions) != 1 || string(got.Versions[0].Value) != want[i] {
				t.Fatalf("%s, item %d: %d versions, %v", when, i, len(got.Versions), err)
			}
			contexts[i] = got.Context
		}
	}
	write(c.Client(), 0)
	for round, binary := range []string{
		currentBinary, earlier.starling, earlier.starling, currentBinary, currentBinary,
	} {
		c.Terminate(proctest.WaitTimeout, 0)
		node.Process.Binary = binary
		c.Restart(0) // recovery flushes the WAL to SSTables
		c.WaitReady()
		cl := c.Client()
		read(cl, fmt.Sprint("start ", round))
		if blobs, err := filepath.Glob(filepath.Join(node.Dir, "db", "*.blob")); round == 0 && len(blobs) == 0 {
			t.Fatalf("no blob file exists, so value separation is not tested: %v", err)
		}
		if binary == currentBinary {
			var size int64
			for i, value := range want {
				size += int64(len(fmt.Sprint(i)) + len(value))
			}
			c.Within(proctest.WaitTimeout, "the bucket's size is exact", func() bool {
				got, err := cl.ListBuckets(t.Context(), client.OnlyBucket("default"), client.WithUsage())
				return err == nil && got[0].Bytes == size
			})
		}
		write(cl, round+1)
		if r.HasRetryMarks {
			_, _, err := cl.CreateBucket(t.Context(), client.Bucket{Name: "retried"})
			must(t, err)
			checkRetryOfReplacedWrite(t, cl, "retried", client.NewKey(fmt.Sprint(round), ""))
			if !hasStoredMarks(t, node) {
				t.Fatalf("start %d: the retry left no mark", round)
			}
		}
	}
	checkCrashIsLogged(t, c)

	downgradeEncrypted(t, c, earlier.starling)
	read(c.Client(), "after the encryption")
}

// checkCrashIsLogged checks that none of the orderly stops so far was logged as a crash, and that a crash is.
// A dry run of the start must not erase the evidence.
func checkCrashIsLogged(t *testing.T, c *proctest.Cluster) {
	t.Helper()
	const line = "starting after a crash"
	node, current := c.Node(0), c.Node(0).Process.Binary
	if strings.Contains(node.ReadLog(), line) {
		t.Error("an orderly stop was logged as a crash")
	}
	c.Kill9(0)
	if got := runCommand(t, current, "", append([]string{"doctor", "node"}, node.Process.Args[1:]...)...); got.code != 0 {
		t.Fatalf("doctor node: %+v", got)
	}
	c.Restart(0)
	c.WaitReady()
	if got := strings.Count(node.ReadLog(), line); got != 1 {
		t.Errorf("the crash was logged %d times", got)
	}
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
