//go:build unix

package proctest

import (
	"cmp"
	"context"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/test/probe"
)

// WaitTimeout is the timeout for waiting on a cluster. It is generous because the machine may be busy.
const WaitTimeout = time.Minute

// Options configure a cluster. The default is five nodes built from the current sources.
type Options = spawn.Options

// Cluster is a cluster of processes, numbered from 0. Except for Node, its methods must be called
// from the test's goroutine.
type Cluster struct {
	*spawn.Cluster
	t          testing.TB
	extraNodes []*Node
}

// Node is a member of the cluster, whose process may or may not be running.
type Node = spawn.Server

// New starts a cluster and waits until it is ready. When the test ends, the cluster is killed and,
// if the test failed, the tail of each log is printed.
func New(t testing.TB, o Options) *Cluster {
	t.Helper()
	c := newUnstarted(t, o)
	c.Restart(c.AllIndexes()...)
	c.WaitReady()
	return c
}

// StartWithAPI is like New, but gives every node an API listener and returns their addresses. It does
// not wait until the nodes are ready, because WaitReady cannot connect to nodes that require TLS.
// The configure functions can change each node before it starts.
func StartWithAPI(t testing.TB, o Options, configure ...func(i int, n *Node)) (*Cluster, []string) {
	t.Helper()
	c := newUnstarted(t, o)
	addrs, err := spawn.FreeAddrs(c.Size())
	if err != nil {
		t.Fatal(err)
	}
	for i, n := range c.Servers {
		n.Args = append(n.Args, "--api-addr", addrs[i])
		for _, change := range configure {
			change(i, n)
		}
	}
	c.Restart(c.AllIndexes()...)
	return c, addrs
}

// newUnstarted is like New but does not start the nodes.
func newUnstarted(t testing.TB, o Options) *Cluster {
	t.Helper()
	if o.Binary == "" {
		var err error
		if o.Binary, err = Binary(); err != nil {
			t.Fatal(err)
		}
	}
	o.Nodes, o.Name, o.Dir = cmp.Or(o.Nodes, 5), cmp.Or(o.Name, "proctest"), t.TempDir()
	// Upgrade tests run the first release, so use only flags that it supports.
	o.Args = append([]string{"--cache-bytes", "16MiB", "--memtable-bytes", "16MiB"}, o.Args...)
	all, err := spawn.NewCluster(o)
	if err != nil {
		t.Fatal(err)
	}
	c := &Cluster{Cluster: all, t: t}
	t.Cleanup(c.close)
	return c
}

// NewExtraNode returns an additional, unstarted node that has its own addresses and is configured to
// join this cluster. Later arguments override earlier ones.
func (c *Cluster) NewExtraNode(name string, args ...string) *Node {
	c.t.Helper()
	n, err := c.NewServer(name, args...)
	if err != nil {
		c.t.Fatal(err)
	}
	c.extraNodes = append(c.extraNodes, n)
	return n
}

// Node returns node i.
func (c *Cluster) Node(i int) *Node { return c.Servers[i] }

// Size returns the number of nodes.
func (c *Cluster) Size() int { return len(c.Servers) }

// Kill9 sends SIGKILL to all given nodes and waits for them to exit.
func (c *Cluster) Kill9(nodes ...int) {
	c.t.Helper()
	c.signal(syscall.SIGKILL, nodes)
	for _, i := range nodes {
		if _, err := c.Servers[i].Wait(WaitTimeout); err != nil {
			c.t.Fatal(err)
		}
	}
}

// Suspend suspends nodes with SIGSTOP. They stop responding, but their connections stay open.
func (c *Cluster) Suspend(nodes ...int) {
	c.t.Helper()
	c.signal(syscall.SIGSTOP, nodes)
}

// Resume resumes suspended nodes.
func (c *Cluster) Resume(nodes ...int) {
	c.t.Helper()
	c.signal(syscall.SIGCONT, nodes)
}

func (c *Cluster) signal(s syscall.Signal, nodes []int) {
	c.t.Helper()
	for _, i := range nodes {
		if err := c.Servers[i].Signal(s); err != nil {
			c.t.Fatalf("%v to %s: %v", s, c.Servers[i].Name, err)
		}
	}
}

// Restart starts nodes that have exited. It does not wait until they are ready.
func (c *Cluster) Restart(nodes ...int) {
	c.t.Helper()
	for _, i := range nodes {
		if err := c.Servers[i].Start(); err != nil {
			c.t.Fatal(err)
		}
	}
}

// Terminate sends SIGTERM to all given nodes and fails the test unless each exits with code 0
// within limit. It returns the time until the last one exited.
func (c *Cluster) Terminate(limit time.Duration, nodes ...int) time.Duration {
	c.t.Helper()
	var ending []*Node
	for _, i := range nodes {
		ending = append(ending, c.Servers[i])
	}
	start := time.Now()
	if err := spawn.StopAll(ending, limit); err != nil {
		c.t.Error(err)
	}
	return time.Since(start)
}

// AllIndexes returns the indexes of all nodes.
func (c *Cluster) AllIndexes() []int {
	all := make([]int, len(c.Servers))
	for i := range all {
		all[i] = i
	}
	return all
}

// Client opens a client with the addresses of all nodes. It is closed when the test ends.
func (c *Cluster) Client(opts ...client.Option) *client.Client {
	c.t.Helper()
	return c.ClientFor(probe.ClientAddrs(c.Servers), opts...)
}

// ClientFor is like Client but uses the given addresses.
func (c *Cluster) ClientFor(addrs []string, opts ...client.Option) *client.Client {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), WaitTimeout)
	defer cancel()
	cl, err := client.Open(ctx, addrs, opts...)
	if err != nil {
		c.t.Fatalf("open a client: %v", err)
	}
	c.t.Cleanup(func() { _ = cl.Close() }) // never fails
	return cl
}

// WaitReady waits until every running node serves requests and sees the other running nodes as
// alive.
func (c *Cluster) WaitReady() {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), WaitTimeout)
	defer cancel()
	running := slices.DeleteFunc(slices.Clone(c.Servers), func(n *Node) bool { return !n.Running() })
	if err := probe.AwaitReady(ctx, running); err != nil {
		c.t.Fatal(err)
	}
}

// Within polls cond until it holds and returns the elapsed time. After limit, it fails the test
// with a message that includes details.
func (c *Cluster) Within(limit time.Duration, what string, cond func() bool, details ...func() string) time.Duration {
	c.t.Helper()
	start := time.Now()
	for !cond() {
		if time.Since(start) > limit {
			text := ""
			for _, d := range details {
				text += ": " + d()
			}
			c.t.Fatalf("timed out after %v waiting for: %s%s", limit, what, text)
		}
		time.Sleep(20 * time.Millisecond)
	}
	return time.Since(start)
}

// close kills the remaining nodes, and fails the test if any logged a crash or a data race.
func (c *Cluster) close() {
	all := append(slices.Clone(c.Servers), c.extraNodes...)
	for _, n := range all {
		n.Kill()
		if crash := probe.CrashReport(n); crash != "" {
			c.t.Errorf("%s logged: %s", n.Name, crash)
		}
	}
	if !c.t.Failed() {
		return
	}
	for _, n := range all {
		c.t.Logf("log tail of %s:\n%s", n.Name, n.Tail(40))
	}
}
