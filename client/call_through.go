package client

import (
	"context"
	"crypto/tls"
	"time"

	"google.golang.org/grpc"

	"github.com/starling-db/starling/internal/limit/adaptive"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Through returns a Client that sends every call over conn. It makes no retries, except that it
// resends a write whose promise has expired before a node could apply it. It is intended for
// programs that run a node in the same process, such as the web console. The connection is
// responsible for routing, encryption and authentication, which the Client otherwise handles. The
// returned Client does not need to be closed.
func Through(conn grpc.ClientConnInterface) *Client {
	const localAddr = "this process"
	o := defaultOptions()
	// The TLS configuration is never used to connect. It is set because calls such as Login refuse
	// to send secrets without one.
	o.maxAttempts, o.tls = 1, &tls.Config{MinVersion: tls.VersionTLS13}
	c := newClient(o, []string{localAddr})
	c.ctx, c.stop = context.Background(), func() {}
	c.minUnprovenAttempts = maxGatewayAttempts
	e := &endpoint{addr: localAddr, kv: pb.NewKVClient(conn), cluster: pb.NewClusterClient(conn)}
	e.sessionGuarantees = pb.NewGuaranteesClient(conn)
	e.transactions = pb.NewTransactionsClient(conn)
	e.indexes = pb.NewIndexesClient(conn)
	e.mux.goroutines = &c.pool.sessionGoroutines
	e.mux.disabled = true
	c.pool.endpoints[localAddr] = e
	return c
}

// maxGatewayAttempts is the maximum number of attempts per call through a Gateway. It is lower than
// DefaultTries because all attempts go to the same node. Failing sooner lets the remote caller try
// another node.
const maxGatewayAttempts = 3

// Gateway is like [Through], but for a server that makes calls on behalf of many remote callers,
// such as the HTTP API. The Client retries transient failures. Its concurrency limit is fixed at
// the maximum. With an adaptive limit, the busiest caller would fill the Client's queue and delay
// everyone else before the node could apply its per-user limits.
//
// The Client does not retry a call that the node rejects as overloaded, because one throttled
// caller would drain the shared retry budget. If the node denies permission for a
// [Client.BatchDelete], the Client does not retry the keys one by one.
func Gateway(conn grpc.ClientConnInterface) *Client {
	c := Through(conn)
	c.isGateway, c.opts.maxAttempts = true, maxGatewayAttempts
	c.hedges.maxHedgeFraction = 0
	c.limiter = adaptive.NewLimiter(adaptive.Options{
		Min: maxConcurrency, Initial: maxConcurrency, Max: maxConcurrency,
	}, time.Now)
	c.remoteLimiter = c.limiter
	return c
}
