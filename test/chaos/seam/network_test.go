package seam

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
)

// blockedWait is how long a test waits to confirm that traffic is blocked.
const blockedWait = 30 * time.Millisecond

// timeoutFor returns the timeout for an event. It is generous if the event is expected, because the
// machine may be busy.
func timeoutFor(expected bool) time.Duration {
	if expected {
		return time.Minute
	}
	return blockedWait
}

// newConnPair dials a new loopback listener through s, and returns both ends and the listener's address.
func newConnPair(t *testing.T, s *Injector) (near, far net.Conn, addr string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	addr = l.Addr().String()
	near, err = s.Dial(t.Context(), addr)
	if err != nil {
		t.Fatal(err)
	}
	if far, err = l.Accept(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = near.Close(), far.Close() })
	return near, far, addr
}

// receivesData reports whether a byte arrives on c. expected only selects the timeout.
func receivesData(t *testing.T, c net.Conn, expected bool) bool {
	t.Helper()
	if err := c.SetReadDeadline(time.Now().Add(timeoutFor(expected))); err != nil {
		t.Fatal(err)
	}
	_, err := c.Read(make([]byte, 1))
	if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatal(err)
	}
	return err == nil
}

func TestDirectionsBlockIndependently(t *testing.T) {
	for _, c := range []struct {
		name    string
		cut     func(addr string) Settings
		out, in bool
	}{
		{"none", func(string) Settings { return Settings{} }, true, true},
		{"out", func(a string) Settings { return Settings{BlockOutbound: []string{a}} }, false, true},
		{"in", func(a string) Settings { return Settings{BlockInbound: []string{a}} }, true, false},
		{"both", func(a string) Settings {
			return Settings{BlockOutbound: []string{a}, BlockInbound: []string{a}}
		}, false, false},
		{"other address", func(string) Settings {
			return Settings{BlockOutbound: []string{"b"}, BlockInbound: []string{"b"}}
		}, true, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := New()
			near, far, addr := newConnPair(t, s)
			s.Set(c.cut(addr))
			wrote := make(chan error, 1)
			go func() { _, err := near.Write([]byte("a")); wrote <- err }()
			if _, err := far.Write([]byte("b")); err != nil {
				t.Fatal(err)
			}
			if got := receivesData(t, far, c.out); got != c.out {
				t.Errorf("outbound data arrived: %t", got)
			}
			if got := receivesData(t, near, c.in); got != c.in {
				t.Errorf("inbound data arrived: %t", got)
			}
			s.Set(Settings{})
			if err := <-wrote; err != nil {
				t.Error(err)
			}
			if !c.out && !receivesData(t, far, true) || !c.in && !receivesData(t, near, true) {
				t.Error("withheld data was lost")
			}
		})
	}
}

// TestPartitionBlocksPendingRead checks that a Read that is already blocked when the link is cut
// returns no data until the link heals.
func TestPartitionBlocksPendingRead(t *testing.T) {
	s := New()
	near, far, addr := newConnPair(t, s)
	received := make(chan string, 1)
	go func() {
		b := make([]byte, 10)
		n, _ := near.Read(b)
		received <- string(b[:n])
	}()
	time.Sleep(blockedWait)
	s.Set(Settings{BlockInbound: []string{addr}})
	if _, err := far.Write([]byte("kept")); err != nil {
		t.Fatal(err)
	}
	select {
	case text := <-received:
		t.Errorf("read %q during the partition", text)
	case <-time.After(blockedWait):
	}
	s.Set(Settings{})
	if text := <-received; text != "kept" {
		t.Errorf("read %q after the partition", text)
	}
}

func TestBlockedCallsHonorDeadlineAndClose(t *testing.T) {
	s := New()
	near, _, addr := newConnPair(t, s)
	s.Set(Settings{BlockOutbound: []string{addr}})
	if err := near.SetWriteDeadline(time.Now().Add(blockedWait)); err != nil {
		t.Fatal(err)
	}
	if _, err := near.Write([]byte("a")); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("a write on a blocked link, with a deadline: %v", err)
	}
	if err := near.SetWriteDeadline(time.Time{}); err != nil {
		t.Fatal(err)
	}
	wrote := make(chan error, 1)
	go func() { _, err := near.Write([]byte("a")); wrote <- err }()
	time.Sleep(blockedWait)
	if err := near.Close(); err != nil {
		t.Fatal(err)
	}
	if err := <-wrote; !errors.Is(err, net.ErrClosed) {
		t.Errorf("a write on a blocked link whose connection was closed: %v", err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), blockedWait)
	defer cancel()
	if _, err := s.Dial(ctx, addr); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("dial on a blocked link: %v", err)
	}
}

// countingTransport is a gossip transport that counts packets instead of sending them.
type countingTransport struct {
	memberlist.Transport
	sent int
}

func (p *countingTransport) WriteTo([]byte, string) (time.Time, error) {
	p.sent++
	return time.Now(), nil
}

func (p *countingTransport) DialTimeout(addr string, limit time.Duration) (net.Conn, error) {
	return net.DialTimeout("tcp", addr, limit)
}

func TestPartitionBlocksGossip(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	addr := l.Addr().String()
	s, inner := New(), &countingTransport{}
	g := s.WrapGossip(inner)
	for _, c := range []struct {
		name          string
		now           Settings
		packet, dials bool
	}{
		{"healthy", Settings{}, true, true},
		{"out", Settings{BlockOutbound: []string{addr}}, false, false},
		{"in", Settings{BlockInbound: []string{addr}}, true, false}, // only the sending side drops packets
		{"healed", Settings{}, true, true},
	} {
		s.Set(c.now)
		before := inner.sent
		if _, err := g.WriteTo([]byte("a"), addr); err != nil {
			t.Errorf("%s: %v", c.name, err)
		}
		if (inner.sent > before) != c.packet {
			t.Errorf("%s: a packet goes out: %t", c.name, inner.sent > before)
		}
		conn, err := g.DialTimeout(addr, timeoutFor(c.dials))
		if (err == nil) != c.dials {
			t.Errorf("%s: dial: %v", c.name, err)
		}
		if err == nil {
			_ = conn.Close()
		}
	}
}

func TestServeAppliesSettings(t *testing.T) {
	s := New()
	in, settingsWriter := io.Pipe()
	ackReader, answers := io.Pipe()
	served, first := make(chan error, 1), make(chan struct{})
	go func() { served <- s.Serve(in, answers, func() { close(first) }) }()
	want := Settings{
		BlockOutbound: []string{"a"},
		Disk:          DiskFaults{FailSync: true, SyncDelay: time.Second, Full: true, FreeBytes: 7},
	}
	go func() { _ = Send(settingsWriter, want) }()
	b := make([]byte, 100)
	n, err := ackReader.Read(b)
	if err != nil || string(b[:n]) != ackLine+"\n" {
		t.Errorf("answer %q, %v", b[:n], err)
	}
	<-first
	if got, _ := s.diskFaults(); got != want.Disk {
		t.Errorf("disk %+v, want %+v", got, want.Disk)
	}
	if cut, _ := s.isBlocked(direction{"a", true}); !cut {
		t.Error("the link is not blocked")
	}
	_ = settingsWriter.Close()
	if err := <-served; err != nil {
		t.Errorf("the pipe ended: %v", err)
	}
	if err := s.Serve(strings.NewReader("nonsense\n"), io.Discard, nil); err == nil {
		t.Error("invalid settings were accepted")
	}
}
