// Package memnet is an in-memory network with TCP-like streams and UDP-like gossip packets. It
// simulates latency, bandwidth, packet loss, one-way partitions and host crashes. It has no clock or
// goroutines of its own, so it works under testing/synctest. memberlist's MockNetwork is unsuitable
// because writes to a stopped peer block forever.
package memnet

import (
	"math/rand/v2"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// Options configures a network. The zero value has no loss or latency.
type Options struct {
	// Rand generates losses and latencies. If nil, a fixed seed is used.
	Rand *rand.Rand
	// LossProbability is the probability, 0 to 1, that a packet is lost. Streams lose nothing.
	LossProbability float64
	// DuplicateProbability is the probability, 0 to 1, that a packet is sent twice. Each copy has an
	// independent latency.
	DuplicateProbability float64
	// MinLatency and MaxLatency bound the one-way delay of all traffic. Packets may be reordered.
	MinLatency, MaxLatency time.Duration
	// Intercept, if set, is called for each new connection. It returns filters for the outgoing and
	// the return direction; either may be nil.
	Intercept func(from, to string) (out, back Filter)
}

// Filter intercepts a write on a connection. It receives the bytes about to be written and returns
// the bytes to write instead. If its second result is false, the connection is reset.
type Filter func(b []byte) (instead []byte, whole bool)

// LinkState describes the faults on one direction between two hosts. It applies to all ports.
type LinkState struct {
	// Cut blocks all traffic. Packets are dropped. Streams see no error: as with TCP
	// retransmission, their data arrives once the link is restored, unless the connection was
	// closed first.
	Cut bool
	// Delay is added to the latency of streams, plus a random amount up to Jitter.
	Delay, Jitter time.Duration
	// Pauses delays both streams and packets.
	Pauses Pauses
}

// Pauses describes a link that holds its traffic back, except for a time of Running at the start of each Period.
// The zero value never pauses.
type Pauses struct{ Running, Period time.Duration }

// remaining returns the time until the current pause ends, or 0.
func (p Pauses) remaining() time.Duration {
	if p.Period == 0 {
		return 0
	}
	if phase := time.Duration(time.Now().UnixNano()) % p.Period; phase >= p.Running {
		return p.Period - phase
	}
	return 0
}

// Network connects hosts by IP address. It is safe for concurrent use.
type Network struct {
	mu          sync.Mutex
	opts        Options
	links       map[link]LinkState
	distances   map[link]time.Duration
	bottlenecks map[link]*Bottleneck
	linkChanged chan struct{} // closed and replaced when a link changes
	transports  map[netip.AddrPort]*Transport
	listeners   map[netip.AddrPort]*listener
	conns       map[*conn]struct{}

	bytesSent atomic.Uint64
}

// link is a one-way network path between two hosts.
type link struct{ from, to netip.Addr }

func newLink(from, to string) link { return link{netip.MustParseAddr(from), netip.MustParseAddr(to)} }

func (l link) reverse() link { return link{l.to, l.from} }

// New returns an empty network.
func New(o Options) *Network {
	if o.Rand == nil {
		o.Rand = rand.New(rand.NewPCG(1, 2))
	}
	return &Network{
		opts: o, links: map[link]LinkState{}, linkChanged: make(chan struct{}),
		distances: map[link]time.Duration{}, bottlenecks: map[link]*Bottleneck{},
		transports: map[netip.AddrPort]*Transport{},
		listeners:  map[netip.AddrPort]*listener{}, conns: map[*conn]struct{}{},
	}
}

// SetLoss changes the probabilities that a packet is lost, and that it arrives twice.
func (n *Network) SetLoss(loss, duplicate float64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.opts.LossProbability, n.opts.DuplicateProbability = loss, duplicate
}

// BytesSent returns the total bytes sent in packets and streams, including lost ones.
func (n *Network) BytesSent() uint64 { return n.bytesSent.Load() }

// UpdateLink updates the state of the link between two IP addresses.
func (n *Network) UpdateLink(from, to string, change func(*LinkState)) {
	l := newLink(from, to)
	n.mu.Lock()
	defer n.mu.Unlock()
	w := n.links[l]
	change(&w)
	n.links[l] = w
	n.notifyLinkChanged()
}

// SetDistance adds a delay to all traffic between two IP addresses, half of roundTrip in each
// direction. Unlike LinkState.Delay, it also applies to packets, and Heal does not remove it.
func (n *Network) SetDistance(a, b string, roundTrip time.Duration) {
	l := newLink(a, b)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.distances[l] = roundTrip / 2
	n.distances[l.reverse()] = roundTrip / 2
}

// notifyLinkChanged wakes all goroutines and streams waiting for a link. The caller must hold n.mu.
func (n *Network) notifyLinkChanged() {
	close(n.linkChanged)
	n.linkChanged = make(chan struct{})
	for _, b := range n.bottlenecks {
		b.fillQueue()
	}
}

// CutLink blocks all traffic in one direction between two IP addresses; see LinkState.Cut.
func (n *Network) CutLink(from, to string) {
	n.UpdateLink(from, to, func(w *LinkState) { w.Cut = true })
}

// RestoreLink unblocks traffic in one direction between two IP addresses after a call of CutLink.
func (n *Network) RestoreLink(from, to string) {
	n.UpdateLink(from, to, func(w *LinkState) { w.Cut = false })
}

// Heal unblocks all links and removes their delays.
func (n *Network) Heal() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.links)
	n.notifyLinkChanged()
}

// DisconnectHost disconnects the host of addr as a power failure would: its ports are removed, its streams
// are reset and packets to it are dropped. Its goroutines keep running, and it may listen again.
func (n *Network) DisconnectHost(addr string) {
	host := netip.MustParseAddrPort(addr).Addr()
	n.mu.Lock()
	var dead []*Transport
	for at, t := range n.transports {
		if at.Addr() == host {
			dead = append(dead, t)
		}
	}
	for at := range n.listeners {
		if at.Addr() == host {
			delete(n.listeners, at)
		}
	}
	var broken []*conn
	for c := range n.conns {
		if c.link.from == host || c.link.to == host {
			broken = append(broken, c)
		}
	}
	n.mu.Unlock()
	for _, t := range dead {
		_ = t.Shutdown() // never fails
	}
	for _, c := range broken {
		c.reset()
	}
}

// WaitToDeliver blocks until the link between two IP addresses carries traffic, and then sleeps for
// the link's delay. It returns an error if done is closed first. Callers use it to apply the
// simulated faults to real connections.
func (n *Network) WaitToDeliver(from, to string, done <-chan struct{}) error {
	l := newLink(from, to)
	if err := n.waitForLink(l, done); err != nil {
		return err
	}
	n.mu.Lock()
	delay := n.distances[l] + n.links[l].Delay + n.links[l].Pauses.remaining()
	n.mu.Unlock()
	return sleep(delay, done)
}

// isCut reports whether traffic on a link is blocked. The channel is closed at the next link
// change.
func (n *Network) isCut(l link) (bool, <-chan struct{}) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.links[l].Cut, n.linkChanged
}

func (n *Network) waitForLink(l link, done <-chan struct{}) error {
	for {
		cut, changed := n.isCut(l)
		if !cut {
			return nil
		}
		select {
		case <-done:
			return os.ErrDeadlineExceeded
		case <-changed:
		}
	}
}

func sleep(d time.Duration, done <-chan struct{}) error {
	if d <= 0 {
		return nil
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-done:
		return os.ErrDeadlineExceeded
	}
}

// latency returns a random latency for the link.
func (n *Network) latency(l link) time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.distances[l] + n.latencyLocked(n.links[l])
}

// bottleneck returns the bottleneck of a link and the size of a send buffer, or nil if there is none.
func (n *Network) bottleneck(l link) (b *Bottleneck, sendBufferBytes int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if b = n.bottlenecks[l]; b == nil {
		return nil, 0
	}
	return b, b.sendBufferBytes(l)
}

// latencyLocked returns a random latency. The caller must hold n.mu.
func (n *Network) latencyLocked(w LinkState) time.Duration {
	d := n.opts.MinLatency + w.Delay + w.Pauses.remaining()
	if spread := n.opts.MaxLatency - n.opts.MinLatency + w.Jitter; spread > 0 {
		d += time.Duration(n.opts.Rand.Int64N(int64(spread)))
	}
	return d
}
