//go:build unix

package proctest

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/probe"
)

// wantStartFailure starts n and checks that it exits with an error, without a panic, and that its output
// contains all the given strings.
func wantStartFailure(t *testing.T, n *Node, wantOutput ...string) {
	t.Helper()
	if err := n.Start(); err != nil {
		t.Fatal(err)
	}
	code, err := n.Wait(WaitTimeout)
	if err != nil {
		t.Fatal(err)
	}
	log := n.ReadLog()
	if code == 0 || code == -1 {
		t.Errorf("%s: exit code %d, want a failure", n.Name, code)
	}
	for _, s := range append(wantOutput, "starling: ") {
		if !strings.Contains(log, s) {
			t.Errorf("the log of %s lacks %q:\n%s", n.Name, s, log)
		}
	}
	if strings.Contains(log, "goroutine ") {
		t.Errorf("%s crashed:\n%s", n.Name, log)
	}
}

// TestRejectsLockedOrForeignDataDir checks that a server rejects a data directory that is in use or
// belongs to another cluster.
func TestRejectsLockedOrForeignDataDir(t *testing.T) {
	long.Test(t)
	c := New(t, Options{Nodes: 1})
	n := c.Node(0)
	second := c.NewExtraNode("second", "--dir", n.Dir)
	wantStartFailure(t, second, n.Dir, "in use by another process")
	if err := probe.Ready(t.Context(), n.Addrs); err != nil {
		t.Errorf("the first process: %v", err)
	}

	c.Terminate(WaitTimeout, 0)
	foreign := c.NewExtraNode("foreign", "--dir", n.Dir, "--cluster", "another")
	wantStartFailure(t, foreign, n.Dir, `"another"`, `"proctest"`)
	c.Restart(0)
	c.WaitReady()
}

// members returns the node names in one node's local view of the cluster.
func members(t *testing.T, cl *client.Client) (names []string) {
	t.Helper()
	s, err := cl.Status(context.Background(), client.LocalOnly())
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range s.Nodes {
		names = append(names, n.Name)
	}
	return names
}

// TestForeignClusterGossipIsRejected checks that gossip from other clusters is rejected and that the reason is logged.
func TestForeignClusterGossipIsRejected(t *testing.T) {
	long.Test(t)
	c := New(t, Options{Nodes: 1})
	n := c.Node(0)

	wrongName := c.NewExtraNode("wrong-name", "--cluster", "another", "--bootstrap-expect", "2")
	if err := wrongName.Start(); err != nil {
		t.Fatal(err)
	}
	c.Within(WaitTimeout, "the wrong cluster name is logged", func() bool {
		return strings.Contains(n.ReadLog(), "rejected gossip from another cluster") &&
			strings.Contains(n.ReadLog(), "cluster=another")
	})

	// A separately bootstrapped cluster is a different cluster, even if it has the same name.
	other := New(t, Options{Nodes: 1})
	other.Terminate(WaitTimeout, 0)
	twin := c.NewExtraNode("twin", "--dir", other.Node(0).Dir)
	if err := twin.Start(); err != nil {
		t.Fatal(err)
	}
	c.Within(WaitTimeout, "the other cluster's id is logged", func() bool {
		return strings.Contains(n.ReadLog(), "belongs to a different cluster with the same name")
	})

	time.Sleep(2 * time.Second) // give either node time to be admitted by mistake
	if got := members(t, c.Client()); !slices.Equal(got, []string{n.Name}) {
		t.Errorf("the cluster has the nodes %v, want its own only", got)
	}
	if err := probe.Ready(t.Context(), wrongName.Addrs); err == nil {
		t.Error("a node with the wrong cluster name reports ready")
	}
	if err := probe.Ready(t.Context(), n.Addrs); err != nil {
		t.Errorf("the node that rejected the gossip is not ready: %v", err)
	}
}

// drainTimeout is the --drain-timeout of the nodes in TestSIGTERMFailsNoWrites.
const drainTimeout = 30 * time.Second

// TestSIGTERMFailsNoWrites stops nodes one at a time with SIGTERM under load. No write may fail: the node
// completes the requests it has accepted, and the client retries the rest on another node.
func TestSIGTERMFailsNoWrites(t *testing.T) {
	long.Test(t)
	c := New(t, Options{Args: []string{"--drain-timeout", drainTimeout.String()}})
	cl := c.Client()
	l := startLoad(c, loadOptions{pause: 5 * time.Millisecond})
	for i := range 2 {
		time.Sleep(time.Second)
		t.Logf("%s ended %v after SIGTERM", c.Node(i).Name, c.Terminate(drainTimeout, i))
		c.Restart(i)
		c.WaitReady()
	}
	returned := time.Now()
	records := l.finish()
	t.Log(summary(records))
	for _, r := range records {
		if r.Outcome != history.Done {
			t.Errorf("%s: %v: %v", r.key, r.Outcome, r.err)
		}
	}
	awaitNoHints(c, cl, returned)
	checkHistory(t, buildHistory(t, cl, records, client.R(client.Quorum)))
	t.Logf("every owner holds the same versions of %d items", compareDisks(t, c, cl))
}
