package memnet

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/hashicorp/memberlist"
)

// packetQueueLen is the capacity of a node's receive queue. Further packets are dropped.
const packetQueueLen = 1024

// Transport implements memberlist.Transport, with packets and streams on the same port.
type Transport struct {
	*listener
	packets chan *memberlist.Packet
	ctx     context.Context // canceled by Shutdown
	cancel  context.CancelFunc
}

var _ memberlist.Transport = (*Transport)(nil)

// ListenGossip creates a gossip transport at addr (IP:port). The address can be reused after Shutdown or
// DisconnectHost.
func (n *Network) ListenGossip(addr string) (*Transport, error) {
	at, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, fmt.Errorf("memnet: %w", err)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	l, err := n.listen(at)
	if err != nil {
		return nil, err
	}
	t := &Transport{listener: l, packets: make(chan *memberlist.Packet, packetQueueLen)}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	n.transports[at] = t
	return t, nil
}

// FinalAdvertiseAddr returns the transport's address and ignores its arguments.
func (t *Transport) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return net.IP(t.addr.Addr().AsSlice()), int(t.addr.Port()), nil
}

// WriteTo sends a packet. As with UDP, success does not imply delivery.
func (t *Transport) WriteTo(b []byte, addr string) (time.Time, error) {
	now := time.Now()
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return now, err
	}
	if t.ctx.Err() != nil {
		return now, net.ErrClosed
	}
	n := t.network
	n.bytesSent.Add(uint64(len(b)))
	n.mu.Lock()
	defer n.mu.Unlock()
	n.send(t.addr, to, b)
	if n.opts.DuplicateProbability > 0 && n.opts.Rand.Float64() < n.opts.DuplicateProbability {
		n.send(t.addr, to, b)
	}
	return now, nil
}

// send makes one delivery attempt. The caller must hold n.mu.
func (n *Network) send(from, to netip.AddrPort, b []byte) {
	l := link{from.Addr(), to.Addr()}
	if n.links[l].Cut ||
		n.opts.LossProbability > 0 && n.opts.Rand.Float64() < n.opts.LossProbability {
		return
	}
	var queued time.Duration
	if bottleneck := n.bottlenecks[l]; bottleneck != nil {
		var fits bool
		if queued, fits = bottleneck.enqueuePacket(len(b)); !fits {
			return
		}
	}
	b = slices.Clone(b) // the sender may reuse its buffer
	if d := queued + n.distances[l] + n.latencyLocked(LinkState{Pauses: n.links[l].Pauses}); d > 0 {
		time.AfterFunc(d, func() {
			n.mu.Lock()
			defer n.mu.Unlock()
			n.deliver(from, to, b)
		})
		return
	}
	n.deliver(from, to, b)
}

// deliver queues a packet at the transport now listening on the destination address, if there is
// one. The caller must hold n.mu.
func (n *Network) deliver(from, to netip.AddrPort, b []byte) {
	t := n.transports[to]
	if t == nil {
		return
	}
	select {
	case t.packets <- &memberlist.Packet{Buf: b, From: net.UDPAddrFromAddrPort(from), Timestamp: time.Now()}:
	default:
	}
}

// PacketCh returns the channel of incoming packets.
func (t *Transport) PacketCh() <-chan *memberlist.Packet { return t.packets }

// DialTimeout opens a stream connection to addr. It times out if the link is blocked, and fails
// with ECONNREFUSED if nothing listens at addr.
func (t *Transport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(t.ctx, timeout)
	defer cancel()
	return t.network.DialTCP(ctx, t.addr.Addr().String(), addr)
}

// StreamCh returns the channel of incoming stream connections.
func (t *Transport) StreamCh() <-chan net.Conn { return t.queue }

// Shutdown unregisters the transport from the network and closes its listener.
func (t *Transport) Shutdown() error {
	t.network.mu.Lock()
	if t.network.transports[t.addr] == t {
		delete(t.network.transports, t.addr)
	}
	t.network.mu.Unlock()
	t.cancel()
	return t.Close()
}
