package client

import (
	"context"
	"crypto/tls"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"

	"github.com/starling-db/starling/internal/transport/frames"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

const (
	// streamWindowBytes and connWindowBytes are gRPC's flow control windows.
	streamWindowBytes = 4 << 20
	connWindowBytes   = 16 << 20
	// ioBufferBytes is the size of gRPC's read buffer and of its write buffer.
	ioBufferBytes = 64 << 10
	// failedProbeDelay is the time between a node's failure and its probe.
	failedProbeDelay = time.Second
)

// endpoint holds the connection to one node's client port and the node's health statistics.
type endpoint struct {
	addr              string
	host              *hostName // nil if the Client runs inside a node
	slot              int       // of host
	conn              *grpc.ClientConn
	kv                pb.KVClient
	cluster           pb.ClusterClient
	sessionGuarantees pb.GuaranteesClient // serves calls with session guarantees; see [Session]
	transactions      pb.TransactionsClient
	indexes           pb.IndexesClient
	clusterVerifier   *clusterVerifier
	// mux multiplexes single-item calls over one KV.Session gRPC stream.
	mux sessionMux
	// certificate is nil unless the connection has presented a client certificate that can be reloaded.
	certificate atomic.Pointer[presentedCertificate]
	// probeAtNanos is 0 unless the node has failed. Other nodes are then tried first, and the node is probed at
	// this time, in Unix nanoseconds.
	probeAtNanos       atomic.Int64
	directReadCooldown directReadCooldown
	// heartbeat tracks the pings that check whether the node is still responsive while long polls
	// (WaitChange) are waiting on it.
	heartbeat heartbeat
	// overflow takes the long polls beyond maxPollsPerConnection. The pool's mutex guards these three fields.
	overflow *endpoint
	numPolls int
	isClosed bool

	mu sync.Mutex
	// outlier tracks whether the node is much slower than the others. It is guarded by mu.
	outlier     outlierState
	readLatency p95Estimator // p95 latency of gets; guarded by mu
}

func (e *endpoint) markFailed(now time.Time) {
	e.probeAtNanos.Store(now.Add(failedProbeDelay).UnixNano())
}
func (e *endpoint) markHealthy()    { e.probeAtNanos.Store(0) }
func (e *endpoint) hasFailed() bool { return e.probeAtNanos.Load() != 0 }

// shouldAvoid reports whether the node should be tried last because it has failed or is slow.
func (e *endpoint) shouldAvoid() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.outlier.ejected || e.hasFailed()
}

// recordLatency records the latency of a single-item attempt, regardless of its outcome.
func (e *endpoint) recordLatency(d, typical time.Duration, now time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.outlier.recordLatency(d, typical, now)
}

// recordDirectReadLatency records the node's latency in a client-coordinated read. If the node did
// not respond, took is the time that the read waited.
func (e *endpoint) recordDirectReadLatency(took time.Duration, p *endpointPool) {
	now := time.Now()
	typical := p.medianLatency(now)
	e.mu.Lock()
	defer e.mu.Unlock()
	e.readLatency.add(took)
	e.outlier.recordLatency(took, typical, now)
}

// endpointPool holds one endpoint per address. Connections are opened on first use and closed when their
// address leaves the ring.
type endpointPool struct {
	options options
	client  *Client // supplies the credential for calls

	mu        sync.Mutex
	endpoints map[string]*endpoint
	spares    map[string][]*endpoint // further connections to an address; see endpointExcept
	retired   []retiredEndpoint
	closed    bool

	sessionGoroutines   sync.WaitGroup // tracks the readers and writers of all KV.Session streams
	cachedMedianLatency cachedDuration // typical latency across nodes
}

func newPool(o options, c *Client) *endpointPool {
	return &endpointPool{options: o, client: c, endpoints: make(map[string]*endpoint), spares: make(map[string][]*endpoint)}
}

// getOrCreate returns the endpoint for addr, creating it if necessary. It returns ErrClosed after
// close.
func (p *endpointPool) getOrCreate(addr string) (*endpoint, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return nil, ErrClosed
	}
	if e := p.endpoints[addr]; e != nil {
		return e, nil
	}
	e, err := p.newEndpoint(addr)
	if err == nil {
		p.endpoints[addr] = e
	}
	return e, err
}

// newEndpoint returns an endpoint that connects on first use. It takes the next slot of addr's name, so the
// caller must hold mu until it has added the endpoint to the pool.
func (p *endpointPool) newEndpoint(addr string) (*endpoint, error) {
	if current := p.endpoints[addr]; current != nil && current.host != nil {
		return p.dialEndpoint(addr, current.host, 1+len(p.spares[addr]))
	}
	return p.dialEndpoint(addr, &hostName{}, 0)
}

// dialEndpoint is like newEndpoint for a given slot of the name.
func (p *endpointPool) dialEndpoint(addr string, host *hostName, slot int) (*endpoint, error) {
	check := &clusterVerifier{client: p.client, verifySem: make(chan struct{}, 1)}
	e := &endpoint{addr: addr, host: host, slot: slot, clusterVerifier: check}
	dialOpts := append(p.options.credential.dialOptions(p.client),
		grpc.WithContextDialer(check.countDials(e.host.dialer(&p.options, slot))))
	conn, err := connect(addr, &p.options, e.observeCertificate(p.options.tls), check, &e.mux.received, dialOpts...)
	if err != nil {
		return nil, err
	}
	e.conn, e.kv, e.cluster = conn, pb.NewKVClient(conn), pb.NewClusterClient(conn)
	e.sessionGuarantees, e.transactions = pb.NewGuaranteesClient(conn), pb.NewTransactionsClient(conn)
	e.indexes = pb.NewIndexesClient(conn)
	check.cluster = e.cluster
	e.mux.goroutines = &p.sessionGoroutines
	e.mux.credential = p.options.credential
	e.mux.traceparent = p.options.tracer.Parent
	e.mux.openStream = func(ctx context.Context) (sessionStream, error) {
		ctx, generation, err := p.options.credential.attachToken(ctx, p.client)
		e.mux.tokenGeneration.Store(generation)
		if err != nil {
			return nil, err
		}
		return e.kv.Session(ctx, grpc.ForceCodecV2(frames.NewCodec()))
	}
	return e, nil
}

// allEndpoints returns a copy of the endpoint map.
func (p *endpointPool) allEndpoints() map[string]*endpoint {
	p.mu.Lock()
	defer p.mu.Unlock()
	return maps.Clone(p.endpoints)
}

// shouldAvoid reports whether the node at addr should be tried last.
func (p *endpointPool) shouldAvoid(addr string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	e := p.endpoints[addr]
	return e != nil && e.shouldAvoid()
}

// latencies calls latency for each endpoint, with the endpoint locked, and returns the nonzero
// results.
func (p *endpointPool) latencies(latency func(*endpoint) time.Duration) []time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	times := make([]time.Duration, 0, len(p.endpoints))
	for _, e := range p.endpoints {
		e.mu.Lock()
		if t := latency(e); t > 0 {
			times = append(times, t)
		}
		e.mu.Unlock()
	}
	return times
}

// dueForProbe returns the slow nodes that are due for a probe.
func (p *endpointPool) dueForProbe(now time.Time) (due []*endpoint) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, e := range p.endpoints {
		e.mu.Lock()
		if e.outlier.ejected && !now.Before(e.outlier.nextProbeAt) {
			due = append(due, e)
		}
		e.mu.Unlock()
	}
	return due
}

// failedAndDue returns the failed addresses that are due for a probe, and postpones their next one until this
// one has ended.
func (p *endpointPool) failedAndDue(now time.Time) (due []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for addr, e := range p.endpoints {
		at := e.probeAtNanos.Load()
		if at != 0 && at <= now.UnixNano() && e.probeAtNanos.CompareAndSwap(at, now.Add(ringFetchTimeout).UnixNano()) {
			due = append(due, addr)
		}
	}
	slices.Sort(due)
	return due
}

// closeAllExcept closes the endpoints whose addresses are not in addrs. Calls in flight on them
// fail as if the node were down, and are retried on another node.
func (p *endpointPool) closeAllExcept(addrs map[string]bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for addr, e := range p.endpoints {
		if !addrs[addr] {
			for _, e := range append(p.spares[addr], e) {
				e.close()
			}
			delete(p.endpoints, addr)
			delete(p.spares, addr)
		}
	}
}

func (e *endpoint) close() {
	if e.isClosed = true; e.overflow != nil {
		e.overflow.close()
	}
	e.mux.close()
	// conn is nil if the Client runs inside a node; see [Through].
	if e.conn != nil {
		_ = e.conn.Close() // fails only if already closed
	}
}

func (p *endpointPool) close() {
	p.mu.Lock()
	p.closed = true
	for _, e := range p.retired {
		e.close()
	}
	p.retired = nil
	p.mu.Unlock()
	p.closeAllExcept(nil)
	p.sessionGoroutines.Wait()
}

// A connection is pinged after keepaliveTime of inactivity, and closed if there is no response
// within keepaliveTimeout.
const (
	keepaliveTime    = 10 * time.Second // gRPC's minimum; servers allow 5 s
	keepaliveTimeout = 5 * time.Second
)

// connect creates a gRPC connection. All of the client's connections are created here.
func connect(
	addr string, o *options, tlsConfig *tls.Config, verifier *clusterVerifier, meter *trafficMeter,
	dialOpts ...grpc.DialOption,
) (*grpc.ClientConn, error) {
	if o.tracer.Parent != nil {
		dialOpts = append(dialOpts, grpc.WithChainUnaryInterceptor(o.tracer.traceparentInterceptor))
	}
	security := insecure.NewCredentials()
	if tlsConfig != nil {
		security = credentials.NewTLS(tlsConfig)
	}
	return grpc.NewClient("passthrough:///"+addr, append(dialOpts,
		grpc.WithTransportCredentials(meteredCredentials{security, meter}),
		grpc.WithPerRPCCredentials(verifier),
		grpc.WithDisableServiceConfig(),
		// This package handles retries itself, so that it can count them, spread them across nodes
		// and enforce a budget.
		grpc.WithDisableRetry(),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff: backoff.Config{
				BaseDelay: 50 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: 2 * time.Second,
			},
			MinConnectTimeout: connectTimeout,
		}),
		// Without keepalives, a connection broken by packet loss appears healthy for many minutes
		// after the network recovers.
		grpc.WithKeepaliveParams(keepalive.ClientParameters{
			Time: keepaliveTime, Timeout: keepaliveTimeout, PermitWithoutStream: true,
		}),
		// Use static windows, because gRPC's dynamic sizing sends a ping with almost every batch of
		// frames.
		grpc.WithStaticStreamWindowSize(streamWindowBytes),
		grpc.WithStaticConnWindowSize(connWindowBytes),
		grpc.WithReadBufferSize(ioBufferBytes),
		grpc.WithWriteBufferSize(ioBufferBytes),
		grpc.WithUnaryInterceptor(refusalInterceptor),
		grpc.WithDefaultCallOptions(
			grpc.ForceCodecV2(frames.NewCodec()),
			grpc.MaxCallRecvMsgSize(math.MaxInt32), // any stored item must be readable with all its siblings
			grpc.MaxCallSendMsgSize(maxRequestBytes),
		),
	)...)
}
