package memcluster

import (
	"context"
	"net"
	"syscall"

	"google.golang.org/grpc/test/bufconn"

	"github.com/starling-db/starling/internal/testcluster/memnet"
)

// directPrefix is prepended to a client address to reach the node instead of its proxy.
const directPrefix = "behind "

// memListener is an in-memory listener that reports a configured address.
type memListener struct {
	net.Listener
	addr
	dial func(context.Context) (net.Conn, error)
}

func (p memListener) Addr() net.Addr { return p.addr }

type addr string

func (addr) Network() string  { return "tcp" }
func (a addr) String() string { return string(a) }

func (c *Cluster) listen(name, at string) net.Listener {
	l := bufconn.Listen(64 << 10)
	return c.register(name, memListener{l, addr(at), l.DialContext})
}

// listenHTTP avoids bufconn, whose read deadline can still fire after it has been cleared. net/http sets
// and clears a deadline after each request, and would then cancel the connection's next request.
func (c *Cluster) listenHTTP(at string) (net.Listener, error) {
	network := memnet.New(memnet.Options{})
	l, err := network.ListenTCP("10.0.0.1:80")
	if err != nil {
		return nil, err
	}
	dial := func(ctx context.Context) (net.Conn, error) {
		return network.DialTCP(ctx, "10.0.0.2", l.Addr().String())
	}
	return c.register(at, memListener{l, addr(at), dial}), nil
}

func (c *Cluster) register(name string, p memListener) net.Listener {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.listeners[name] = p
	return p
}

// Dial connects to a node, for client.DialWith.
func (c *Cluster) Dial(ctx context.Context, addr string) (net.Conn, error) {
	c.mu.Lock()
	p, ok := c.listeners[addr]
	c.mu.Unlock()
	if !ok {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	}
	return p.dial(ctx)
}

// DialDirect is like Dial but bypasses the node's proxy, which drops gRPC metadata. Intercept,
// InterceptReplies and Calls do not see such connections.
func (c *Cluster) DialDirect(ctx context.Context, addr string) (net.Conn, error) {
	return c.Dial(ctx, directPrefix+addr)
}
