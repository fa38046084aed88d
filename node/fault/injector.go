// Package fault injects failures into a node for drills (failure tests on a live cluster). A node
// simulates a failure by stalling its connections and dropping gossip packets. A local timer ends
// the fault, so recovery does not depend on reaching the node.
package fault

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

const (
	// maxFaultDuration is the longest time for which a node stays isolated.
	maxFaultDuration = 5 * time.Minute
	// faultStartDelay postpones a fault so that the reply to the request can be sent first.
	faultStartDelay = 200 * time.Millisecond
)

// Injector isolates a node from the network. Traffic passes freely while no fault is active.
type Injector struct {
	log         *slog.Logger
	kill        func() // terminates the process
	activeFault atomic.Pointer[injectedFault]
}

// NewInjector returns an injector that calls kill to simulate a crash.
func NewInjector(log *slog.Logger, kill func()) *Injector { return &Injector{log: log, kill: kill} }

// Inject schedules a fault on this node. The fault starts after faultStartDelay.
func (d *Injector) Inject(kind pb.Disturbance, duration time.Duration) error {
	d.log.Warn("injecting a fault for a drill",
		"how", strings.ToLower(strings.TrimPrefix(kind.String(), "DISTURBANCE_")), "for", duration)
	if kind == pb.Disturbance_DISTURBANCE_KILL {
		time.AfterFunc(faultStartDelay, d.kill)
		return nil
	}
	return d.scheduleFault(kind == pb.Disturbance_DISTURBANCE_PAUSE, faultStartDelay, duration)
}

type injectedFault struct {
	blockClients bool          // block clients as well as peers
	done         chan struct{} // closed when the fault ends
}

var errFaultActive = errors.New("a drill is already running on this node; wait for it to finish")

// scheduleFault schedules a fault that starts after delay and lasts for duration.
func (d *Injector) scheduleFault(blockClients bool, delay, duration time.Duration) error {
	if d.activeFault.Load() != nil {
		return errFaultActive
	}
	time.AfterFunc(delay, func() {
		fault := &injectedFault{blockClients, make(chan struct{})}
		if d.activeFault.CompareAndSwap(nil, fault) {
			time.AfterFunc(min(duration, maxFaultDuration), func() {
				d.activeFault.Store(nil)
				close(fault.done)
			})
		}
	})
	return nil
}

// faultDoneCh returns a channel that is closed when the active fault ends, or nil if the traffic
// is not blocked. isPeer selects peer traffic (true) or client traffic (false).
func (d *Injector) faultDoneCh(isPeer bool) <-chan struct{} {
	if fault := d.activeFault.Load(); fault != nil && (isPeer || fault.blockClients) {
		return fault.done
	}
	return nil
}

// WrapDial wraps a dialer so that outgoing connections stall during a fault.
func (d *Injector) WrapDial(
	inner func(context.Context, string) (net.Conn, error),
) func(context.Context, string) (net.Conn, error) {
	if inner == nil {
		inner = func(ctx context.Context, addr string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", addr)
		}
	}
	return func(ctx context.Context, addr string) (net.Conn, error) {
		if done := d.faultDoneCh(true); done != nil {
			select {
			case <-done:
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}
		c, err := inner(ctx, addr)
		if err != nil {
			return nil, err
		}
		return d.wrapConn(c, true), nil
	}
}

// WrapClientListener wraps a listener whose connections stall during a fault that simulates a
// process pause.
func (d *Injector) WrapClientListener(l net.Listener) net.Listener { return faultListener{l, d, false} }

// WrapPeerListener wraps a listener whose connections stall during any fault.
func (d *Injector) WrapPeerListener(l net.Listener) net.Listener { return faultListener{l, d, true} }

// faultListener wraps accepted connections in faultConn. As with a paused process, connections can
// still be opened during a fault.
type faultListener struct {
	net.Listener
	faults *Injector
	isPeer bool
}

func (l faultListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return l.faults.wrapConn(c, l.isPeer), nil
}

// faultConn blocks reads and writes while a fault is active. Calls of Read must not overlap.
type faultConn struct {
	net.Conn
	faults                      *Injector
	isPeer                      bool         // true for a connection between nodes, false for a client's
	readDeadline, writeDeadline atomic.Int64 // Unix nanoseconds; 0 means no deadline
	closeOnce                   sync.Once
	closed                      chan struct{}
	delayedReadBuf              []byte // received during a fault and not yet returned by Read
}

func (d *Injector) wrapConn(c net.Conn, isPeer bool) net.Conn {
	return &faultConn{Conn: c, faults: d, isPeer: isPeer, closed: make(chan struct{})}
}

// Read withholds data that arrives during a fault. If the deadline passes first, a later call
// returns the data, because a stalled TCP connection loses no bytes.
func (c *faultConn) Read(b []byte) (n int, err error) {
	if len(c.delayedReadBuf) > 0 {
		n = copy(b, c.delayedReadBuf)
		c.delayedReadBuf = c.delayedReadBuf[n:]
	} else {
		n, err = c.Conn.Read(b)
	}
	if waitErr := c.waitForFaultEnd(&c.readDeadline); waitErr != nil {
		c.delayedReadBuf = slices.Concat(b[:n], c.delayedReadBuf)
		return 0, waitErr
	}
	return n, err
}

func (c *faultConn) Write(b []byte) (int, error) {
	if err := c.waitForFaultEnd(&c.writeDeadline); err != nil {
		return 0, err
	}
	return c.Conn.Write(b)
}

// waitForFaultEnd blocks until the active fault ends, the connection is closed or the deadline
// passes.
func (c *faultConn) waitForFaultEnd(deadline *atomic.Int64) error {
	done := c.faults.faultDoneCh(c.isPeer)
	if done == nil {
		return nil
	}
	var timeout <-chan time.Time
	if at := deadline.Load(); at != 0 {
		timer := time.NewTimer(time.Until(time.Unix(0, at)))
		defer timer.Stop()
		timeout = timer.C
	}
	select {
	case <-done:
		return nil
	case <-c.closed:
		return net.ErrClosed
	case <-timeout:
		return os.ErrDeadlineExceeded
	}
}

func (c *faultConn) Close() error {
	c.closeOnce.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

func deadlineNanos(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixNano()
}

func (c *faultConn) SetDeadline(t time.Time) error {
	c.readDeadline.Store(deadlineNanos(t))
	c.writeDeadline.Store(deadlineNanos(t))
	return c.Conn.SetDeadline(t)
}

func (c *faultConn) SetReadDeadline(t time.Time) error {
	c.readDeadline.Store(deadlineNanos(t))
	return c.Conn.SetReadDeadline(t)
}

func (c *faultConn) SetWriteDeadline(t time.Time) error {
	c.writeDeadline.Store(deadlineNanos(t))
	return c.Conn.SetWriteDeadline(t)
}
