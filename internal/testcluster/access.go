package testcluster

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/starling-db/starling/client"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// DefaultTimeout is the default timeout for waiting on the cluster. It allows for a busy machine.
const DefaultTimeout = time.Minute

// Client opens a client seeded with the addresses of all nodes. It is closed with the cluster.
func (c *Cluster) Client(opts ...client.Option) *client.Client {
	c.t.Helper()
	return c.openClient(0, c.Dial, opts)
}

// ClientAt is like Client, but the client behaves as if it ran on node i's host: network faults
// injected for node i also affect the client.
func (c *Cluster) ClientAt(i int, opts ...client.Option) *client.Client {
	c.t.Helper()
	d := newDialer(c.sockets, i)
	c.t.Cleanup(d.simulateCrash) // a graceful close would hang on links that the test left blocked
	return c.openClient(i, d.dial, opts)
}

// openClient opens a client whose list of seed addresses starts with the node at index first.
func (c *Cluster) openClient(
	first int, dial func(context.Context, string) (net.Conn, error), opts []client.Option,
) *client.Client {
	c.t.Helper()
	var addrs []string
	for i := range c.members {
		addrs = append(addrs, c.ClientAddr((first+i)%len(c.members)))
	}
	ctx, cancel := context.WithTimeout(context.Background(), DefaultTimeout)
	defer cancel()
	cl, err := client.Open(ctx, addrs, append([]client.Option{client.DialWith(dial)}, opts...)...)
	if err != nil {
		c.t.Fatalf("failed to open a client: %v", err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.clients = append(c.clients, cl)
	return cl
}

// Dial connects to a port of a node from a host that no link fault affects.
func (c *Cluster) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return c.sockets.dial(ctx, testHost, addr)
}

// HTTPClient returns a client for the HTTP and API ports of the nodes. It keeps no idle connections.
func (c *Cluster) HTTPClient() *http.Client {
	transport := c.HTTPTransport()
	transport.DisableKeepAlives = true
	return &http.Client{Transport: transport}
}

// HTTPTransport returns a new transport that connects with Dial. The caller closes its idle connections.
func (c *Cluster) HTTPTransport() *http.Transport {
	return &http.Transport{
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) { return c.Dial(ctx, addr) },
	}
}

// Conn returns a raw gRPC connection to a node's client port, for requests that the client library
// would not send. The connection survives node restarts.
func (c *Cluster) Conn(i int) *grpc.ClientConn {
	c.mu.Lock()
	defer c.mu.Unlock()
	if conn := c.conns[i]; conn != nil {
		return conn
	}
	backoff := grpc.ConnectParams{MinConnectTimeout: 2 * time.Second}
	backoff.Backoff.BaseDelay, backoff.Backoff.MaxDelay, backoff.Backoff.Multiplier = 20*time.Millisecond, 200*time.Millisecond, 1.6
	conn, err := grpc.NewClient("passthrough:///"+c.ClientAddr(i), grpc.WithContextDialer(c.Dial),
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithConnectParams(backoff))
	if err != nil {
		panic(fmt.Sprintf("failed to open a client for %s: %v", c.ClientAddr(i), err)) // the options are constant
	}
	c.conns[i] = conn
	return conn
}

// KV returns a KV client that sends every request to node i, whichever nodes own the key.
func (c *Cluster) KV(i int) pb.KVClient { return pb.NewKVClient(c.Conn(i)) }

// Admin returns a client for the Cluster service of node i.
func (c *Cluster) Admin(i int) pb.ClusterClient { return pb.NewClusterClient(c.Conn(i)) }

// Owners returns the indexes of a partition key's owners and fallbacks, in preference list order.
func (c *Cluster) Owners(bucket string, partition []byte) (owners, fallbacks []int) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), DefaultTimeout)
	defer cancel()
	for i := range c.members {
		if c.Node(i) == nil {
			continue
		}
		at, err := c.Admin(i).Locate(ctx, &pb.LocateRequest{Bucket: bucket, PartitionKey: partition})
		if err != nil {
			c.t.Fatalf("failed to locate %q: %v", partition, err)
		}
		for _, p := range at.GetPreference() {
			if p.GetOwner() {
				owners = append(owners, c.Index(p.GetName()))
			} else {
				fallbacks = append(fallbacks, c.Index(p.GetName()))
			}
		}
		return owners, fallbacks
	}
	c.t.Fatal("no node is running")
	return nil, nil
}

// Eventually waits until cond holds, and fails the test after DefaultTimeout.
func (c *Cluster) Eventually(what string, cond func() bool) {
	c.t.Helper()
	c.EventuallyWithin(DefaultTimeout, what, cond)
}

// EventuallyWithin is like Eventually with a custom timeout. It returns the elapsed time.
func (c *Cluster) EventuallyWithin(limit time.Duration, what string, cond func() bool) time.Duration {
	c.t.Helper()
	start := time.Now()
	for !cond() {
		if time.Since(start) > limit {
			c.t.Fatalf("timed out after %v waiting for: %s", limit, what)
		}
		time.Sleep(10 * time.Millisecond)
	}
	return time.Since(start)
}

// WaitReady waits until all running nodes see each other as alive and ready.
func (c *Cluster) WaitReady() {
	c.t.Helper()
	deadline := time.Now().Add(DefaultTimeout)
	for why := c.notReadyReason(); why != ""; why = c.notReadyReason() {
		if time.Now().After(deadline) {
			c.t.Fatalf("the cluster is not ready: %s", why)
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// notReadyReason describes the first running node that does not see all running nodes as alive and
// ready. It returns "" if there is none.
func (c *Cluster) notReadyReason() string {
	var running []int
	for i := range c.members {
		if c.Node(i) != nil {
			running = append(running, i)
		}
	}
	for _, by := range running {
		st, err := c.Status(by)
		if err != nil {
			return err.Error()
		}
		for _, of := range running {
			if !slices.ContainsFunc(st.GetNodes(), func(n *pb.NodeStatus) bool {
				return n.GetName() == c.Name(of) && n.GetLiveness() == pb.Liveness_LIVENESS_ALIVE && n.GetReady()
			}) {
				return fmt.Sprintf("%s does not see %s as ready: %v", c.Name(by), c.Name(of), st)
			}
		}
	}
	return ""
}

// Status returns node i's local view of the cluster.
func (c *Cluster) Status(i int) (*pb.StatusResponse, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	return c.Admin(i).Status(ctx, &pb.StatusRequest{Local: true})
}

// Liveness returns the liveness of the target node, as seen by the observer node.
func (c *Cluster) Liveness(target, observer int) pb.Liveness {
	st, err := c.Status(observer)
	if err != nil {
		return pb.Liveness_LIVENESS_UNSPECIFIED
	}
	for _, n := range st.GetNodes() {
		if n.GetName() == c.Name(target) {
			return n.GetLiveness()
		}
	}
	return pb.Liveness_LIVENESS_UNSPECIFIED
}
