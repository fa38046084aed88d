//go:build unix

package compat

import (
	"bytes"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/compat/release"
	"github.com/starling-db/starling/test/lines"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/proctest"
	"github.com/starling-db/starling/test/workload"
)

// downgradeEncrypted encrypts the only node of c, and then starts it with the earlier release.
func downgradeEncrypted(t *testing.T, c *proctest.Cluster, earlier string) {
	t.Helper()
	node, current := c.Node(0), c.Node(0).Process.Binary
	node.Process.Args = append(node.Process.Args, "--data-key", newDataKey(t, current))
	for _, binary := range []string{current, earlier} {
		c.Terminate(proctest.WaitTimeout, 0)
		node.Process.Binary = binary
		c.Restart(0)
		c.WaitReady()
		if !isFormat8(t, node) {
			t.Fatal("the directory is not encrypted")
		}
	}
}

func newDataKey(t *testing.T, starling string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "data.key")
	mustRun(t, starling, "", "data-key", path)
	return path
}

func mustRun(t *testing.T, binary, addr string, args ...string) (stdout string) {
	t.Helper()
	got := runCommand(t, binary, addr, args...)
	if got.code != 0 {
		t.Fatalf("starling %s: exit %d: %s%s", strings.Join(args, " "), got.code, got.stdout, got.stderr)
	}
	return got.stdout
}

func isFormat8(t *testing.T, n *proctest.Node) bool {
	t.Helper()
	identity, err := os.ReadFile(filepath.Join(n.Dir, "STARLING"))
	must(t, err)
	return bytes.Contains(identity, []byte("\nformat: 8\n"))
}

// TestUpgradeEncryptAndRestore follows docs/operate/encryption.md under load. It upgrades five nodes of release 0.8
// that have no data key, encrypts them and changes their keys. It then loses all nodes and keys, and restores
// the archive into a new cluster.
func TestUpgradeEncryptAndRestore(t *testing.T) {
	long.Test(t)
	earlier := earlierRelease(t, release.Eighth)
	current, err := proctest.Binary()
	must(t, err)
	// The workloads connect without TLS, and the commands with it.
	certs := filepath.Join(t.TempDir(), "certs")
	mustRun(t, earlier.starling, "", "cert", "init", "--cluster", "shop", "--dir", certs)
	args := append(newArchive(t, earlier.starling), "--certs", certs, "--client-tls", "accept")
	c := proctest.New(t, proctest.Options{Name: "shop", Nodes: 5, Binary: earlier.starling, Args: args})
	admin := func(binary string, c *proctest.Cluster, line string) string {
		t.Helper()
		return mustRun(t, binary, c.Node(0).Client, append(strings.Fields(line), "--cert-dir", certs)...)
	}
	enableBackups(t, c, earlier.starling)
	admin(earlier.starling, c, "cluster self-healing on")
	admin(earlier.starling, c, "user grant ann read write --bucket default")
	l := startLoads(t, c, earlier)
	l.awaitProgress(t)

	rollingRestart := func(flags func(i int) []string) {
		for i, n := range c.Servers {
			c.Terminate(proctest.WaitTimeout, i)
			if at := slices.Index(n.Args, "--data-key"); at >= 0 {
				n.Args = n.Args[:at]
			}
			n.Args = append(n.Args, flags(i)...)
			startUpgraded(t, c, i, current)
			if hasKey := flags(i) != nil; isFormat8(t, n) != hasKey {
				t.Fatalf("%s has a key: %t, but format 8: %t", n.Name, hasKey, !hasKey)
			}
		}
		l.awaitProgress(t)
	}
	var firstKeys, secondKeys []string
	for range c.Size() {
		firstKeys, secondKeys = append(firstKeys, newDataKey(t, current)), append(secondKeys, newDataKey(t, current))
	}
	rollingRestart(func(int) []string { return nil })
	admin(current, c, "cluster self-healing suspend 4h")
	rollingRestart(func(i int) []string { return []string{"--data-key", firstKeys[i]} })
	admin(current, c, "cluster self-healing resume")
	rollingRestart(func(i int) []string {
		return []string{"--data-key", secondKeys[i], "--previous-data-key", firstKeys[i]}
	})
	removeAll(t, firstKeys...)
	rollingRestart(func(i int) []string { return []string{"--data-key", secondKeys[i]} })
	l.stopAndCheck(t)

	items, users := readWorkloadItems(t, c), admin(current, c, "user list")
	awaitRestorable := func(at string) {
		c.Within(2*proctest.WaitTimeout, "the archive can restore "+at, func() bool {
			mustRun(t, current, c.Node(0).Client, "set", "tick", "tock") // an idle cluster archives only once a minute
			time.Sleep(time.Second)
			return runCommand(t, current, c.Node(0).Client, "restore", "default", "--at", at, "--to", "probe").code == 0
		})
	}
	awaitRestorable("latest") // the restarts can delay the first full backup, before whose end nothing is restorable
	awaitRestorable(time.Now().Add(2 * time.Second).UTC().Format(time.RFC3339))
	c.Kill9(c.AllIndexes()...)
	for i, n := range c.Servers {
		removeAll(t, n.Dir, secondKeys[i])
	}

	restored := proctest.New(t, proctest.Options{Name: "shop", Nodes: 3, Args: append(args, "--data-key", newDataKey(t, current))})
	admin(current, restored, "restore --all --enable-backups --apply")
	if got := readWorkloadItems(t, restored); !maps.EqualFunc(got, items, slices.Equal) {
		t.Errorf("the %d restored items differ from the %d lost ones", len(got), len(items))
	}
	if got := admin(current, restored, "user list"); got != users || !strings.Contains(got, "ann") {
		t.Errorf("the restored users are\n%s\nwant\n%s", got, users)
	}
}

func removeAll(t *testing.T, paths ...string) {
	t.Helper()
	for _, path := range paths {
		must(t, os.RemoveAll(path))
	}
}

// readWorkloadItems returns the sorted values of each item in the buckets of the workloads.
func readWorkloadItems(t *testing.T, c *proctest.Cluster) map[string][]string {
	t.Helper()
	cl, items := c.Client(), make(map[string][]string)
	for _, bucket := range []string{workload.SiblingsBucket, workload.LWWBucket, lines.Bucket} {
		before := len(items)
		for page, err := range cl.Scan(t.Context(), bucket, client.ScanOptions{}, client.R(client.Quorum), client.Strict()) {
			must(t, err)
			for _, item := range page.Items {
				name := fmt.Sprint(bucket, " ", item.Key)
				for _, v := range item.Versions {
					items[name] = append(items[name], string(v.Value))
				}
				slices.Sort(items[name])
			}
		}
		if len(items) == before {
			t.Fatalf("%s is empty", bucket)
		}
	}
	t.Logf("%d items", len(items))
	return items
}
