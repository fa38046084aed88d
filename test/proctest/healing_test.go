//go:build unix

package proctest

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/long"
)

const (
	// healTimeout limits each step of TestSelfHealing.
	healTimeout = 5 * time.Minute
	// The load does not write to staticBucket, so its replicas can be compared while the load runs.
	staticBucket   = "static"
	numStaticItems = 200
)

// TestSelfHealing destroys two of five nodes in turn, under load and with TLS. Without any command, the
// cluster must restore all replicas, resume purging and full backups, and lose no acknowledged write. The
// second node then returns with its disk, and must rejoin in the same process, without its join token.
func TestSelfHealing(t *testing.T) {
	long.Test(t)
	const first, second = 2, 3
	c, tokenFile := startHealingCluster(t, second)
	cl := c.Client()
	must(t, cl.SetArchiving(t.Context(), true, client.Timeout(WaitTimeout)))
	c.mustRunCLI("bucket", "create", staticBucket)
	for i := range numStaticItems {
		_, err := cl.Put(t.Context(), staticBucket, staticKey(i), []byte("v"), client.W(client.All))
		must(t, err)
	}
	c.mustRunCLI("cluster", "self-healing", "on", "--delay", "10s")
	load := startLoad(c, loadOptions{writers: 4, retryUntilAcked: true, pause: 100 * time.Millisecond})
	c.Within(WaitTimeout, "the load has started", func() bool { return load.acked.Load() >= 100 })

	c.Kill9(first)
	must(t, os.RemoveAll(c.Node(first).Dir))
	for i := range numStaticItems / 2 {
		c.Within(WaitTimeout, "an item is deleted", func() bool {
			_, err := cl.Delete(t.Context(), staticBucket, staticKey(i))
			return err == nil
		})
	}
	var requested time.Time
	c.Within(WaitTimeout, "a full backup is requested", func() bool {
		var err error
		requested, err = cl.StartFullBackup(t.Context())
		return err == nil
	})
	c.awaitHealed(cl, "n1 n2 n4 n5")
	c.awaitStep("the full backup is done", "backup status", func() bool {
		a, err := cl.DescribeArchive(t.Context())
		return err == nil && a.FullBackup != nil && a.FullBackup.Done && !a.FullBackup.Requested.Before(requested)
	})
	c.awaitStep("the tombstones are purged", "status", func() bool {
		return c.sumMetrics("starling_purged_items_removed_total") >= numStaticItems/2
	})

	c.Kill9(second)
	c.awaitHealed(cl, "n1 n2 n5")
	records := load.finish()
	t.Log(summary(records))
	checkHistory(t, buildHistory(t, cl, records))

	must(t, os.Remove(tokenFile))
	c.Restart(second)
	c.awaitHealed(cl, "n1 n2 n4 n5")
	if n := c.Node(second); !n.Running() || !strings.Contains(n.ReadLog(), "has given up its data; restarting as a new node") {
		t.Errorf("%s did not wipe its data and rejoin in the same process", n.Name)
	}
	checkHistory(t, buildHistory(t, cl, records))
	c.awaitStep("all replicas are equal", "verify", func() bool { return c.cliSucceeds("verify") })
	if history := c.mustRunCLI("cluster", "history"); strings.Count(history, "committed (automatic)") != 3 {
		t.Errorf("want three automatic rebalances:\n%s", history)
	}
}

func staticKey(i int) client.Key { return client.NewKey(fmt.Sprint(i), "") }

// startHealingCluster starts five nodes in three zones, with TLS and an archive. One node has a join token
// instead of the CA key, and the token's path is returned.
func startHealingCluster(t *testing.T, tokenNode int) (c *Cluster, tokenFile string) {
	archive, key := filepath.Join(t.TempDir(), "archive"), filepath.Join(t.TempDir(), "key")
	c = newUnstarted(t, Options{Args: []string{
		"--archive", archive, "--archive-key", key, "--partitions", "16", "--repair-interval", "10s",
		"--client-tls", "accept", // probes do not use TLS
	}})
	c.mustRunCLI("backup", "init", archive, "--key", key)
	ca := c.makeCerts("init", "--cluster", c.Name)
	for i, zone := range []string{"a", "b", "a", "b", "c"} {
		dir := copyToTempDir(t, ca, "ca.crt", "ca.key")
		if i == tokenNode {
			dir = c.newJoinTokenDir(ca, c.Node(i).Name)
			tokenFile = filepath.Join(dir, "join.token")
		}
		c.Node(i).Args = append(c.Node(i).Args, "--zone", zone, "--certs", dir)
	}
	c.Restart(c.AllIndexes()...)
	c.WaitReady()
	return c, tokenFile
}

// awaitHealed waits until the given nodes are the members, and every owner has all items of staticBucket.
func (c *Cluster) awaitHealed(cl *client.Client, members string) {
	c.t.Helper()
	c.awaitStep("the members are "+members, "status", func() bool {
		s, err := cl.Status(c.t.Context())
		if err != nil || s.SelfHealing == nil || s.SelfHealing.State != client.SelfHealingIdle {
			return false
		}
		var names []string
		for _, n := range s.Nodes {
			if n.Member {
				names = append(names, n.Name)
			}
		}
		return slices.Equal(names, strings.Fields(members)) && s.PartitionHealth.UnderReplicated == 0
	})
	c.awaitStep("every item has N replicas", "verify "+staticBucket, func() bool {
		return c.cliSucceeds("verify", staticBucket)
	})
}

// awaitStep polls cond once a second. If it times out, it shows the output of a CLI command.
func (c *Cluster) awaitStep(what, command string, cond func() bool) {
	c.t.Helper()
	took := c.Within(healTimeout, what, func() bool {
		time.Sleep(time.Second)
		return cond()
	}, func() string {
		out, _ := c.runCLI(strings.Fields(command)...)
		return out
	})
	c.t.Logf("%s after %v", what, took.Round(time.Second))
}

func (c *Cluster) cliSucceeds(args ...string) bool {
	_, err := c.runCLI(args...)
	return err == nil
}

func (c *Cluster) mustRunCLI(args ...string) string {
	c.t.Helper()
	out, err := c.runCLI(args...)
	if err != nil {
		c.t.Fatalf("starling %s: %v: %s", strings.Join(args, " "), err, out)
	}
	return out
}
