package client

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/internal/base/workers"
)

// ringFetchTimeout limits a ring request to a single node.
const ringFetchTimeout = 3 * time.Second

// discovery maintains a Client's copy of the ring, and uses it to choose the nodes for each call.
// It is safe for concurrent use.
type discovery struct {
	// seeds holds the addresses passed to Open.
	seeds []string
	// datacenter is the client's own datacenter.
	datacenter string
	pool       *endpointPool
	clock      *serverClock

	topology atomic.Pointer[topology]
	identity atomic.Pointer[clusterIdentity]
	// roundRobin is the counter that spreads calls across nodes.
	roundRobin atomic.Uint64
	// A send on refreshCh makes refreshLoop fetch the ring immediately.
	refreshCh chan struct{}
}

// newDiscovery returns a discovery that has the seed addresses but has not yet fetched the ring.
func newDiscovery(seeds []string, datacenter string, p *endpointPool, clock *serverClock) *discovery {
	d := &discovery{seeds: seeds, datacenter: datacenter, pool: p, clock: clock, refreshCh: make(chan struct{}, 1)}
	d.topology.Store(&topology{})
	return d
}

// refreshLoop refreshes the ring and the server clock estimate until ctx is done.
func (d *discovery) refreshLoop(ctx context.Context, interval time.Duration) {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		case <-d.refreshCh:
		}
		// Ignore the error. It means that no node is responding, and the user's calls will report
		// that themselves.
		_ = d.refreshRing(ctx)
		// Limit the refresh rate, because a node failure triggers many refresh requests at once.
		select {
		case <-ctx.Done():
			return
		case <-time.After(100 * time.Millisecond):
		}
	}
}

const (
	// probeInterval is the interval between checks for slow nodes that are due for a probe.
	probeInterval = 250 * time.Millisecond
	// requiredFastProbes is the number of consecutive probes that a slow node must answer quickly
	// before the Client stops avoiding it. A single fast response could be luck.
	requiredFastProbes = 3
)

// probeLoop periodically probes the nodes that have failed or were marked slow, to find out when they
// have recovered without risking a user's call on them. It also replaces the connections whose
// certificates are about to expire.
func (d *discovery) probeLoop(ctx context.Context) {
	var probes sync.WaitGroup
	defer probes.Wait()
	ticker := time.NewTicker(probeInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		d.pool.renewConnections(time.Now())
		for _, addr := range d.pool.failedAndDue(time.Now()) {
			probes.Go(func() { _, _ = d.fetchRing(ctx, addr) }) // an answer marks the node healthy
		}
		for _, e := range d.pool.dueForProbe(time.Now()) {
			healthy := d.probe(ctx, e)
			e.mu.Lock()
			e.outlier.onProbe(healthy, time.Now())
			e.mu.Unlock()
		}
	}
}

// probe reports whether a node responds to requiredFastProbes consecutive probes with normal
// latency.
func (d *discovery) probe(ctx context.Context, e *endpoint) bool {
	for range requiredFastProbes {
		ctx, cancel := context.WithTimeout(ctx, slowThreshold(d.pool.medianLatency(time.Now())))
		_, err := e.clusterVerifier.fetchRingAndVerify(ctx, d.topology.Load().knownEpoch())
		cancel()
		if err != nil {
			return false
		}
	}
	return true
}

// requestRefresh schedules a ring refresh without blocking.
func (d *discovery) requestRefresh() {
	workers.Notify(d.refreshCh)
}

// refreshRing requests the ring from each node in turn, until a node reports a majority of the
// nodes as alive. The majority check guards against an isolated node, which reports only itself as
// alive and would therefore attract all calls. If no node reports a majority, refreshRing uses the
// reply with the most live nodes.
func (d *discovery) refreshRing(ctx context.Context) error {
	var last error
	var best *topology
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for _, addr := range d.route(routeTarget{}) {
		if ctx.Err() != nil {
			break
		}
		t, err := d.fetchRingAtAnyIP(ctx, addr)
		if err != nil {
			last = preferredError(last, err)
			continue
		}
		if best == nil {
			// This is the first reply. Limit the total time spent on the remaining nodes, because
			// they may all be down.
			defer time.AfterFunc(ringFetchTimeout, cancel).Stop()
		}
		if best == nil || t.numAlive() > best.numAlive() {
			best = t
		}
		if firstFetch := len(d.topology.Load().nodes) == 0; firstFetch || 2*best.numAlive() > len(best.nodes) {
			break
		}
	}
	if best != nil {
		d.topology.Store(best)
		d.pool.closeAllExcept(d.addresses(best))
		return nil
	}
	if last == nil {
		return contextError(ctx, "open")
	}
	return last
}

// fetchRing requests the ring from one node.
func (d *discovery) fetchRing(ctx context.Context, addr string) (*topology, error) {
	e, err := d.pool.getOrCreate(addr)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, ringFetchTimeout)
	defer cancel()
	previous := d.topology.Load()
	sent := time.Now()
	// Time spent on connecting is no part of the round trip. Half of it would put the clock estimate ahead.
	ctx = context.WithValue(ctx, sentAtContextKey{}, &sent)
	reply, err := e.clusterVerifier.fetchRingAndVerify(ctx, previous.knownEpoch())
	if err != nil {
		failure := newError("open", addr, status.Convert(err))
		if failure.fromUnusableNode() {
			e.markFailed(time.Now())
		}
		if !isServerError(failure) {
			e.markFailed(time.Now())
			failure.markConnectFailure()
		}
		// A request that the Client has canceled says nothing about the IP address.
		if (e.hasFailed() || failure.Reason == reasonNotReady) && !errors.Is(ctx.Err(), context.Canceled) {
			d.pool.moveToNextIP(e)
		}
		return nil, failure
	}
	e.markHealthy()
	d.clock.addSample(reply.GetServerTimeMs(), sent, time.Now())
	next, err := newTopology(reply, previous)
	if err != nil {
		return nil, &Error{
			Op: "open", Addr: addr, Code: codes.Internal, Message: "failed to decode the ring: " + err.Error(),
		}
	}
	return next, nil
}

// addresses returns the node addresses in t and the seed addresses passed to Open.
func (d *discovery) addresses(t *topology) map[string]bool {
	addrs := make(map[string]bool, len(t.nodes)+len(d.seeds))
	for _, row := range t.nodes {
		addrs[row.addr] = true
	}
	for _, addr := range d.seeds {
		addrs[addr] = true
	}
	return addrs
}

// preferredError returns the one of two failed ring requests that Open should act on. Any answer beats a connection
// error. The refusal of an old node does not beat the answer of a node that may serve later. earlier can be nil.
func preferredError(earlier, later error) error {
	if earlier == nil || isServerError(later) && !(errors.Is(later, ErrUnsupported) && isServerError(earlier)) {
		return later
	}
	return earlier
}

// isServerError reports whether err came from a Starling server.
func isServerError(err error) bool {
	var e *Error
	return errors.As(err, &e) && e.Reason != ""
}
