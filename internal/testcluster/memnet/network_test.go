package memnet

import (
	"errors"
	"math/rand/v2"
	"net"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

const addrA, addrB = "10.0.0.1:7402", "10.0.0.2:7402"

// newTransportPair returns a network with two nodes.
func newTransportPair(t *testing.T, o Options) (*Network, *Transport, *Transport) {
	t.Helper()
	n := New(o)
	ta, err := n.ListenGossip(addrA)
	if err != nil {
		t.Fatal(err)
	}
	tb, err := n.ListenGossip(addrB)
	if err != nil {
		t.Fatal(err)
	}
	return n, ta, tb
}

func TestPacketLatency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, from, to := newTransportPair(t, Options{MinLatency: 10 * time.Millisecond, MaxLatency: 20 * time.Millisecond})
		start := time.Now()
		buf := []byte("hello")
		if _, err := from.WriteTo(buf, addrB); err != nil {
			t.Fatal(err)
		}
		buf[0] = 'x' // the sender may reuse its buffer
		p := <-to.PacketCh()
		if took := time.Since(start); string(p.Buf) != "hello" || p.From.String() != addrA ||
			took < 10*time.Millisecond || took > 20*time.Millisecond {
			t.Errorf("%q from %s after %s", p.Buf, p.From, took)
		}
	})
}

func TestDistanceOutlastsHeal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const roundTrip = 80 * time.Millisecond
		n, from, to := newTransportPair(t, Options{})
		n.SetDistance("10.0.0.2", "10.0.0.1", roundTrip)
		n.Heal()
		start := time.Now()
		if _, err := from.WriteTo([]byte("x"), addrB); err != nil {
			t.Fatal(err)
		}
		<-to.PacketCh()
		if took := time.Since(start); took != roundTrip/2 {
			t.Errorf("a packet took %v, want %v", took, roundTrip/2)
		}
		start = time.Now()
		if _, err := from.DialTimeout(addrB, time.Second); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(start); took != roundTrip {
			t.Errorf("a dial took %v, want %v", took, roundTrip)
		}
	})
}

func TestPacketLoss(t *testing.T) {
	n, from, to := newTransportPair(t, Options{Rand: rand.New(rand.NewPCG(1, 1)), LossProbability: 0.3})
	for range 1000 {
		if _, err := from.WriteTo([]byte("x"), addrB); err != nil {
			t.Fatal(err)
		}
	}
	if got := len(to.packets); got < 620 || got > 780 {
		t.Errorf("%d of 1000 arrived with 30 %% loss", got)
	}
	n.SetLoss(1, 0)
	before := len(to.packets)
	_, _ = from.WriteTo([]byte("x"), addrB)
	if len(to.packets) != before {
		t.Error("a packet came through")
	}
}

func TestOneWayPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, ta, tb := newTransportPair(t, Options{})
		near, err := ta.DialTimeout(addrB, time.Second)
		if err != nil {
			t.Fatal(err)
		}
		far := <-tb.StreamCh()
		n.CutLink("10.0.0.1", "10.0.0.2")
		for _, end := range []net.Conn{near, far} {
			if _, err := end.Write([]byte("x")); err != nil {
				t.Error(err)
			}
			if err := end.SetDeadline(time.Now().Add(time.Second)); err != nil {
				t.Error(err)
			}
		}
		if _, err := near.Read(make([]byte, 1)); err != nil {
			t.Errorf("read in the open direction: %v", err)
		}
		if _, err := far.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("read in the blocked direction: %v", err)
		}
		_, _ = ta.WriteTo([]byte("x"), addrB)
		_, _ = tb.WriteTo([]byte("x"), addrA)
		if len(tb.packets) != 0 || len(ta.packets) != 1 {
			t.Errorf("%d packets arrived in the blocked direction, %d in the open one", len(tb.packets), len(ta.packets))
		}
		start := time.Now()
		_, err = tb.DialTimeout(addrA, time.Second)
		var op *net.OpError
		if !errors.As(err, &op) || !errors.Is(err, os.ErrDeadlineExceeded) || time.Since(start) != time.Second {
			t.Errorf("dial across the partition: %v after %s", err, time.Since(start))
		}
		n.Heal()
		if err := far.SetDeadline(time.Time{}); err != nil {
			t.Error(err)
		}
		if _, err := far.Read(make([]byte, 1)); err != nil {
			t.Errorf("data sent during the partition was lost: %v", err)
		}
		if _, err := tb.DialTimeout(addrA, time.Second); err != nil {
			t.Errorf("healed: %v", err)
		}
	})
}

func TestKillAndRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, ta, tb := newTransportPair(t, Options{})
		near, err := ta.DialTimeout(addrB, time.Second)
		if err != nil {
			t.Fatal(err)
		}
		n.DisconnectHost(addrB)
		if _, err := near.Write([]byte("x")); err == nil {
			t.Error("a write to a killed node succeeded")
		}
		if _, err := ta.DialTimeout(addrB, time.Second); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("dial to a killed node: %v", err)
		}
		if _, err := tb.WriteTo([]byte("x"), addrA); err == nil {
			t.Error("a killed node sent a packet")
		}
		if err := tb.Shutdown(); err != nil {
			t.Fatal(err)
		}
		again, err := n.ListenGossip(addrB)
		if err != nil {
			t.Fatal(err)
		}
		if err := tb.Shutdown(); err != nil { // must not unregister the new transport
			t.Fatal(err)
		}
		if _, err := ta.WriteTo([]byte("x"), addrB); err != nil || len(again.packets) != 1 {
			t.Errorf("%d packets, %v", len(again.packets), err)
		}
	})
}

func TestQueuesAreBounded(t *testing.T) {
	_, from, to := newTransportPair(t, Options{})
	for range 2 * packetQueueLen {
		_, _ = from.WriteTo([]byte("x"), addrB)
	}
	if len(to.packets) != packetQueueLen {
		t.Errorf("%d packets wait", len(to.packets))
	}
	for i := range backlog + 1 {
		if _, err := from.DialTimeout(addrB, time.Second); (err != nil) != (i == backlog) {
			t.Errorf("stream %d: %v", i, err)
		}
	}
	if len(from.network.conns) != 2*backlog {
		t.Errorf("the network tracks %d connection ends", len(from.network.conns))
	}
	if err := to.Shutdown(); err != nil {
		t.Fatal(err)
	}
}

func TestAddressValidation(t *testing.T) {
	n, ta, _ := newTransportPair(t, Options{})
	for _, addr := range []string{addrA, "localhost:1", "10.0.0.1"} {
		if _, err := n.ListenGossip(addr); err == nil {
			t.Errorf("listened on %s", addr)
		}
	}
	if _, err := ta.WriteTo(nil, "nowhere"); err == nil {
		t.Error("wrote to nowhere")
	}
	if _, err := ta.DialTimeout("nowhere", time.Second); err == nil {
		t.Error("dialled nowhere")
	}
	if ip, port, err := ta.FinalAdvertiseAddr("", 0); err != nil || ip.String() != "10.0.0.1" || port != 7402 {
		t.Errorf("%s %d %v", ip, port, err)
	}
}
