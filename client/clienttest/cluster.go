package clienttest

import (
	"errors"
	"fmt"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
)

// MaxNodes is the maximum number of nodes in a cluster.
const MaxNodes = 16

// Options configures a test cluster. The zero value selects three nodes without an archive.
type Options struct {
	// Nodes is the number of nodes, from 1 to [MaxNodes]. Zero selects three. The bucket "default"
	// has a replication factor of 3, or the number of nodes if there are fewer.
	Nodes int
	// Archive enables archiving to a temporary directory, which [client.Client.Watch] requires.
	Archive bool
}

func (o *Options) ensureDefaults() {
	if o.Nodes == 0 {
		o.Nodes = 3
	}
}

func (o *Options) validate() error {
	if o.Nodes < 1 || o.Nodes > MaxNodes {
		return fmt.Errorf("clienttest: invalid node count %d: must be from 1 to %d", o.Nodes, MaxNodes)
	}
	return nil
}

// Cluster is an in-process Starling cluster. Its nodes are numbered from 0.
//
// Its methods fail the test if a node number is invalid or a node cannot start, so call them only
// from the test's goroutine. For a cluster created by [Open], they panic instead. The clients that
// a Cluster opens are safe for concurrent use.
type Cluster struct {
	t     testing.TB
	inner *testcluster.Cluster
	// partitionSideByNode holds, by node number, the side of the current network partition that the
	// node is on. Nodes with equal values can reach each other.
	partitionSideByNode []int
	// standalone is set if the cluster was created by Open.
	standalone *standaloneTB
}

// Start starts a cluster and waits until all nodes serve requests. The cluster and its clients are
// closed when the test ends, leaving no goroutines behind. If the test fails, the tail of each
// node's log is added to the test log.
func Start(t testing.TB, o Options) *Cluster {
	t.Helper()
	o.ensureDefaults()
	if err := o.validate(); err != nil {
		t.Fatal(err)
	}
	inner := testcluster.Options{Nodes: o.Nodes, IgnoreUnrelatedGoroutines: true}
	if o.Archive {
		inner.Configure = withArchive(t)
	}
	c := &Cluster{t: t, partitionSideByNode: make([]int, o.Nodes), inner: testcluster.New(t, inner)}
	if o.Archive {
		c.enableArchiving()
	}
	return c
}

// Open starts a cluster that is not tied to a test. The caller must call [Cluster.Close].
func Open(o Options) (c *Cluster, err error) {
	o.ensureDefaults()
	if err := o.validate(); err != nil {
		return nil, err
	}
	t := &standaloneTB{}
	defer func() {
		if err != nil {
			err = errors.Join(err, t.runCleanups())
		}
	}()
	err = t.catchFatal(func() { c = Start(t, o) })
	if err != nil {
		return nil, err
	}
	c.standalone = t
	return c, nil
}

// Close closes a cluster created by [Open], along with its clients. It does nothing for a cluster
// created by [Start], which is closed automatically.
func (c *Cluster) Close() error {
	if c.standalone == nil {
		return nil
	}
	return c.standalone.runCleanups()
}

// Client opens a client with the addresses of all nodes. The client is closed with the cluster.
func (c *Cluster) Client(opts ...client.Option) *client.Client {
	c.t.Helper()
	return c.inner.Client(opts...)
}

// ClientAt is like [Cluster.Client], but places the client next to a node in the network. During a
// [Cluster.Partition], the client reaches only the nodes on that node's side, and [Cluster.Delay]
// on that node also delays the client. Stopping the node does not stop the client. A
// [client.DialWith] option bypasses the simulated network, and with it these faults.
func (c *Cluster) ClientAt(node int, opts ...client.Option) *client.Client {
	c.t.Helper()
	c.checkNodes(node)
	return c.inner.ClientAt(node, opts...)
}

// Addrs returns the client addresses of all nodes, including those that are down, for use with
// [client.Open]. A node keeps its address across restarts.
func (c *Cluster) Addrs() []string {
	addrs := make([]string, c.Nodes())
	for i := range addrs {
		addrs[i] = c.inner.ClientAddr(i)
	}
	return addrs
}

// Nodes returns the number of nodes, including those that are down.
func (c *Cluster) Nodes() int { return c.inner.Size() }

// Name returns a node's name as it appears in [client.Explain] and [client.Status]: "n1" for node
// 0, "n2" for node 1, and so on.
func (c *Cluster) Name(node int) string {
	c.t.Helper()
	c.checkNodes(node)
	return c.inner.Name(node)
}

// Owners returns the nodes that own a partition key, in preference list order. At least one node
// must be running.
func (c *Cluster) Owners(bucket string, partition []byte) []int {
	c.t.Helper()
	owners, _ := c.inner.Owners(bucket, partition)
	return owners
}

// Others returns the nodes that do not own a partition key (its fallbacks), in preference list
// order.
func (c *Cluster) Others(bucket string, partition []byte) []int {
	c.t.Helper()
	_, others := c.inner.Owners(bucket, partition)
	return others
}

// checkNodes fails the test if a node number is out of range.
func (c *Cluster) checkNodes(nodes ...int) {
	c.t.Helper()
	for _, i := range nodes {
		if i < 0 || i >= c.Nodes() {
			c.t.Fatalf("clienttest: invalid node %d: must be from 0 to %d", i, c.Nodes()-1)
		}
	}
}
