package client

import (
	"context"
	"crypto/tls"
	"math"

	"google.golang.org/grpc"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Through returns a Client that sends every call over conn, without retries. It is intended for
// programs that run a node in the same process, such as the web console. The connection is
// responsible for routing, encryption and authentication, which the Client otherwise handles. The
// returned Client does not need to be closed.
func Through(conn grpc.ClientConnInterface) *Client {
	const localAddr = "this process"
	o := defaultOptions()
	o.maxTries, o.tls = 1, &tls.Config{MinVersion: tls.VersionTLS13} // allow calls that carry secrets
	c := newClient(o, []string{localAddr})
	c.ctx, c.stop = context.Background(), func() {}
	e := &endpoint{addr: localAddr, kv: pb.NewKVClient(conn), cluster: pb.NewClusterClient(conn)}
	e.session.goroutines = &c.pool.sessionGoroutines
	e.session.unaryUntil.Store(math.MaxInt64)
	c.pool.endpoints[localAddr] = e
	return c
}
