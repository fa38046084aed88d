package fault

import (
	"net"
	"os"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

// faultTransport is a gossip transport that drops packets and stalls streams during a fault.
type faultTransport struct {
	memberlist.Transport
	faults  *Injector
	packets chan *memberlist.Packet
	streams chan net.Conn
	// The closing channel is closed before the inner transport shuts down, and stops the delivery
	// of packets and streams. The closed channel is closed afterward, and ends the receive loop.
	// The loop must run in between, because the inner Shutdown blocks unless its channels are
	// drained.
	closing, closed chan struct{}
	shutdownOnce    sync.Once
	receiveWG       sync.WaitGroup
}

// WrapGossip wraps a gossip transport. The caller must shut the result down.
func (d *Injector) WrapGossip(inner memberlist.Transport) memberlist.Transport {
	g := &faultTransport{
		Transport: inner, faults: d, packets: make(chan *memberlist.Packet), streams: make(chan net.Conn),
		closing: make(chan struct{}), closed: make(chan struct{}),
	}
	g.receiveWG.Go(g.receive)
	return g
}

func (g *faultTransport) receive() {
	for {
		select {
		case <-g.closed:
			return
		case p := <-g.Transport.PacketCh():
			if g.faults.faultDoneCh(true) != nil {
				continue
			}
			select {
			case g.packets <- p:
			case <-g.closing:
			}
		case c := <-g.Transport.StreamCh():
			select {
			case g.streams <- g.faults.wrapConn(c, true):
			case <-g.closing:
				_ = c.Close()
			}
		}
	}
}

func (g *faultTransport) PacketCh() <-chan *memberlist.Packet { return g.packets }
func (g *faultTransport) StreamCh() <-chan net.Conn           { return g.streams }

func (g *faultTransport) WriteTo(b []byte, addr string) (time.Time, error) {
	if g.faults.faultDoneCh(true) != nil {
		return time.Now(), nil // drop the packet
	}
	return g.Transport.WriteTo(b, addr)
}

func (g *faultTransport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	if done := g.faults.faultDoneCh(true); done != nil {
		timer := time.NewTimer(timeout)
		defer timer.Stop()
		select {
		case <-done:
		case <-g.closing:
			return nil, net.ErrClosed
		case <-timer.C:
			return nil, os.ErrDeadlineExceeded
		}
	}
	c, err := g.Transport.DialTimeout(addr, timeout)
	if err != nil {
		return nil, err
	}
	return g.faults.wrapConn(c, true), nil
}

func (g *faultTransport) Shutdown() (err error) {
	g.shutdownOnce.Do(func() {
		close(g.closing)
		err = g.Transport.Shutdown()
		close(g.closed)
		g.receiveWG.Wait()
	})
	return err
}
