package membership

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"golang.org/x/time/rate"

	"github.com/starling-db/starling/internal/security/tlsconn"
)

const (
	// Every gossip packet and stream starts with a label, which is labelPrefix followed by the
	// cluster name. The prefix distinguishes gossip of other Starling clusters from unrelated
	// traffic.
	labelPrefix = "starling:"
	// maxStreams limits inbound streams. Excess streams are closed immediately.
	maxStreams = 128
	// labelTimeout is how long an inbound stream may take to send its cluster label.
	labelTimeout = 5 * time.Second
	// logInterval is the minimum interval between log messages for one kind of rejection.
	logInterval = 10 * time.Second
)

// filteringTransport wraps a memberlist.Transport. It admits only traffic whose label (a header
// that carries the cluster name) matches this cluster, and counts the rest; memberlist has the same
// check but only logs rejections. It also limits inbound streams and encrypts packets.
type filteringTransport struct {
	memberlist.Transport
	label    string
	tlsLayer *tlsconn.Layer
	keys     *keyManager
	log      *slog.Logger
	now      func() time.Time

	// These counters of rejected traffic are reported in Stats.
	foreignCluster                                     eventCounter
	numInvalid, numExcessStreams                       atomic.Uint64
	foreignClusterLogLimiter, invalidTrafficLogLimiter rate.Sometimes

	packets     chan *memberlist.Packet
	streams     chan net.Conn
	streamSlots chan struct{} // semaphore that limits inbound streams to maxStreams

	// Shutdown has two phases. close(closing) stops delivery to memberlist, and close(closed) stops
	// packetLoop and streamLoop. In between, the loops keep receiving and discarding input, because
	// the inner transport cannot shut down until its pending input has been received.
	shutdownOnce    sync.Once
	closing, closed chan struct{}
	wg              sync.WaitGroup
	mu              sync.Mutex
	conns           map[*inboundStream]struct{}
}

var _ memberlist.NodeAwareTransport = (*filteringTransport)(nil)

func clusterLabel(cluster string) string { return labelPrefix + cluster }

func newFilteringTransport(inner memberlist.Transport, o Options) *filteringTransport {
	g := &filteringTransport{
		Transport: inner, label: clusterLabel(o.Cluster), tlsLayer: o.TLS, log: o.Logger, now: o.Now,
		keys:                     &keyManager{now: o.Now},
		foreignClusterLogLimiter: rate.Sometimes{Interval: logInterval},
		invalidTrafficLogLimiter: rate.Sometimes{Interval: logInterval},
		packets:                  make(chan *memberlist.Packet),
		streams:                  make(chan net.Conn),
		streamSlots:              make(chan struct{}, maxStreams),
		closing:                  make(chan struct{}),
		closed:                   make(chan struct{}),
		conns:                    map[*inboundStream]struct{}{},
	}
	if !o.DropPacketsUntilKeys {
		g.keys.setKeys(nil, KeyPolicy{})
	}
	g.wg.Go(g.packetLoop)
	g.wg.Go(g.streamLoop)
	return g
}

func (g *filteringTransport) packetLoop() {
	for {
		select {
		case <-g.closed:
			return
		case p := <-g.Transport.PacketCh():
			rest, label, err := memberlist.RemoveLabelHeaderFromPacket(p.Buf)
			if err != nil || label != g.label {
				g.recordWrongLabel(label, p.From)
				continue
			}
			ciphers := g.keys.current.Load()
			if ciphers == nil {
				continue
			}
			if rest, err = ciphers.decrypt(p.Buf, rest); err != nil {
				g.numInvalid.Add(1)
				g.invalidTrafficLogLimiter.Do(func() {
					g.log.Warn("rejected a gossip packet", "from", addrText(p.From), "error", err)
				})
				continue
			}
			select {
			case g.packets <- &memberlist.Packet{Buf: rest, From: p.From, Timestamp: p.Timestamp}:
			case <-g.closing:
			}
		}
	}
}

func (g *filteringTransport) streamLoop() {
	for {
		select {
		case <-g.closed:
			return
		case c := <-g.Transport.StreamCh():
			gc := g.acquireSlot(c)
			if gc == nil {
				_ = c.Close()
				continue
			}
			g.wg.Go(func() { g.admitStream(gc) })
		}
	}
}

// admitStream passes an inbound stream to memberlist after verifying its label. It blocks, so it
// runs on its own goroutine.
func (g *filteringTransport) admitStream(c *inboundStream) {
	_ = c.SetDeadline(time.Now().Add(labelTimeout)) // memberlist later sets its own deadline
	conn, err := g.tlsLayer.Accept(c)
	if err != nil {
		g.numInvalid.Add(1)
		g.invalidTrafficLogLimiter.Do(func() {
			g.log.Warn("rejected a gossip connection", "from", addrText(c.RemoteAddr()), "error", err)
		})
		_ = c.Close()
		return
	}
	rest, label, err := memberlist.RemoveLabelHeaderFromStream(conn)
	if err != nil || label != g.label {
		g.recordWrongLabel(label, c.RemoteAddr())
		_ = c.Close()
		return
	}
	select {
	case g.streams <- rest:
	case <-g.closing:
		_ = c.Close()
	}
}

// recordWrongLabel counts and logs traffic that does not carry this cluster's label.
func (g *filteringTransport) recordWrongLabel(label string, from net.Addr) {
	if cluster, ours := strings.CutPrefix(label, labelPrefix); ours {
		n := g.foreignCluster.record(g.now())
		g.foreignClusterLogLimiter.Do(func() {
			g.log.Warn("rejected gossip from another cluster",
				"cluster", cluster, "from", addrText(from), "refused_so_far", n)
		})
		return
	}
	n := g.numInvalid.Add(1)
	g.invalidTrafficLogLimiter.Do(func() {
		g.log.Warn("rejected non-gossip traffic on the gossip port", "from", addrText(from), "refused_so_far", n)
	})
}

func addrText(a net.Addr) string {
	if a == nil {
		return "unknown"
	}
	return a.String()
}

// acquireSlot registers an inbound stream. It returns nil if maxStreams streams are open or the
// transport is shutting down.
func (g *filteringTransport) acquireSlot(c net.Conn) *inboundStream {
	select {
	case <-g.closing:
		return nil
	case g.streamSlots <- struct{}{}:
	default:
		g.numExcessStreams.Add(1)
		return nil
	}
	gc := &inboundStream{Conn: c, transport: g}
	g.mu.Lock()
	g.conns[gc] = struct{}{}
	g.mu.Unlock()
	return gc
}

// inboundStream is an inbound stream that counts toward maxStreams until it is closed.
type inboundStream struct {
	net.Conn
	transport *filteringTransport
	once      sync.Once
}

func (c *inboundStream) Close() error {
	c.once.Do(func() {
		c.transport.mu.Lock()
		delete(c.transport.conns, c)
		c.transport.mu.Unlock()
		<-c.transport.streamSlots
	})
	return c.Conn.Close()
}

func (g *filteringTransport) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	return g.WriteTo(b, a.Addr)
}

// WriteTo sends a gossip packet to addr, encrypted if packet encryption is enabled.
func (g *filteringTransport) WriteTo(b []byte, addr string) (time.Time, error) {
	body, _, err := memberlist.RemoveLabelHeaderFromPacket(b)
	if err != nil {
		return time.Time{}, err
	}
	ciphers := g.keys.current.Load()
	if ciphers == nil { // no encryption keys yet; drop the packet, since gossip tolerates loss
		return time.Now(), nil
	}
	return g.Transport.WriteTo(ciphers.encrypt(b, body), addr)
}

func (g *filteringTransport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	return g.DialTimeout(a.Addr, timeout)
}

// DialTimeout opens a gossip stream to addr, using TLS if it is configured.
func (g *filteringTransport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	began := time.Now()
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return g.tlsLayer.Dial(ctx, addr, func(_ context.Context, addr string) (net.Conn, error) {
		return g.Transport.DialTimeout(addr, timeout-time.Since(began))
	})
}

func (g *filteringTransport) PacketCh() <-chan *memberlist.Packet { return g.packets }
func (g *filteringTransport) StreamCh() <-chan net.Conn           { return g.streams }

// Shutdown closes the inner transport and every stream, and waits for the goroutines that filter
// inbound traffic.
func (g *filteringTransport) Shutdown() error {
	var err error
	g.shutdownOnce.Do(func() {
		close(g.closing)
		err = g.Transport.Shutdown()
		close(g.closed)
		g.mu.Lock()
		for c := range g.conns {
			_ = c.Conn.Close() // the stream's reader then fails and calls inboundStream.Close
		}
		g.mu.Unlock()
		g.wg.Wait()
	})
	if err != nil {
		return fmt.Errorf("failed to shut down the gossip transport: %w", err)
	}
	return nil
}
