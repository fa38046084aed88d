package client

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// A name can have several IP addresses, and a frozen or starting node accepts connections at its own. Each
// endpoint of such a name therefore has a slot, which selects the IP address that it tries first. The slots after
// the first are spares (see call_spare.go), and a failure promotes the next one.

// nextIPDelay is the time that an IP address has to accept a connection before the next one is tried as well.
const nextIPDelay = 300 * time.Millisecond

// hostName holds the IP addresses of a host. The endpoints of one address share it.
type hostName struct {
	mu  sync.Mutex
	ips []string // of the latest lookup
}

func (h *hostName) numIPs() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.ips)
}

// learn applies a lookup, which must not be empty, and returns the IP addresses in the order for a slot.
func (h *hostName) learn(found []string, slot int) []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	// Resolvers shuffle their answers, but different slots must lead to different IP addresses.
	h.ips = slices.DeleteFunc(h.ips, func(ip string) bool { return !slices.Contains(found, ip) })
	for _, ip := range found {
		if !slices.Contains(h.ips, ip) {
			h.ips = append(h.ips, ip)
		}
	}
	start := slot % len(h.ips)
	return slices.Concat(h.ips[start:], h.ips[:start])
}

// dialer returns the function that connects a slot. It looks up the name for each connection.
func (h *hostName) dialer(o *options, slot int) func(context.Context, string) (net.Conn, error) {
	return func(ctx context.Context, addr string) (net.Conn, error) {
		host, port, _ := net.SplitHostPort(addr) // dial reports a malformed address
		if _, err := netip.ParseAddr(host); err == nil || host == "" || o.lookupHost == nil {
			return o.dial(ctx, addr)
		}
		found, err := o.lookupHost(ctx, host)
		if err != nil {
			return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
		}
		return dialAny(ctx, h.learn(found, slot), func(ctx context.Context, ip string) (net.Conn, error) {
			return o.dial(ctx, net.JoinHostPort(ip, port))
		})
	}
}

// dialAny returns the first connection that succeeds, or else the first error. It tries the next IP address after a
// failure or after nextIPDelay. net.Dialer would spend all of connectTimeout on one that drops packets.
func dialAny(ctx context.Context, ips []string, dial func(context.Context, string) (net.Conn, error)) (net.Conn, error) {
	type result struct {
		conn net.Conn
		err  error
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan result)
	var first result
	for numOpen := 0; numOpen > 0 || len(ips) > 0; {
		var delay <-chan time.Time
		if len(ips) > 0 {
			go func(ip string) {
				conn, err := dial(ctx, ip)
				results <- result{conn, err}
			}(ips[0])
			ips, numOpen, delay = ips[1:], numOpen+1, time.After(nextIPDelay)
		}
		select {
		case <-delay:
		case r := <-results:
			numOpen--
			switch {
			case r.err != nil:
				first.err = cmp.Or(first.err, r.err)
			case first.conn != nil:
				_ = r.conn.Close() // it has carried nothing
			default:
				first.conn, ips = r.conn, nil
				cancel()
			}
		}
	}
	if first.conn != nil {
		return first.conn, nil
	}
	return nil, first.err
}

// moveToNextIP replaces e, which has failed, with the next slot of its name. It does nothing if the name has only
// one IP address, or if another call has replaced e.
func (p *endpointPool) moveToNextIP(e *endpoint) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if e.host == nil || p.endpoints[e.addr] != e {
		return
	}
	numIPs := e.host.numIPs() // read once, because a lookup can change it at any time
	if numIPs < 2 {
		return
	}
	spares := p.spares[e.addr]
	if 1+len(spares) < numIPs {
		next, err := p.newEndpoint(e.addr)
		if err != nil {
			return
		}
		spares = slices.Insert(spares, 0, next)
	}
	// Both IP addresses may belong to one node, so calls avoid the name until it answers again.
	spares[0].markFailed(time.Now())
	p.endpoints[e.addr], p.spares[e.addr] = spares[0], append(spares[1:], e)
}

// fetchRingAtAnyIP is fetchRing with one attempt for each IP address of addr's name.
func (d *discovery) fetchRingAtAnyIP(ctx context.Context, addr string) (*topology, error) {
	var tried []*endpoint
	var failure error
	for {
		e, err := d.pool.getOrCreate(addr)
		if err != nil || slices.Contains(tried, e) || failure != nil && ctx.Err() != nil {
			return nil, cmp.Or(failure, err)
		}
		tried = append(tried, e)
		t, err := d.fetchRing(ctx, addr)
		if err == nil {
			return t, nil
		}
		failure = preferredError(failure, err)
	}
}
