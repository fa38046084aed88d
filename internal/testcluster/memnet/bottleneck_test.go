package memnet

import (
	"bytes"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

const (
	hostA, hostB, hostC = "10.0.0.1", "10.0.0.2", "10.0.0.3"
	testRate            = 100 << 10
)

// connectToB returns both ends of a new connection from a host to hostB.
func connectToB(t *testing.T, n *Network, from string) (near, far net.Conn) {
	t.Helper()
	l, err := n.ListenTCP(hostB + ":1")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if near, err = n.DialTCP(t.Context(), from, hostB+":1"); err != nil {
		t.Fatal(err)
	}
	if far, err = l.Accept(); err != nil {
		t.Fatal(err)
	}
	return near, far
}

func TestStreamsShareBottleneck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := New(Options{})
		b := n.AddBottleneck([]string{hostA, hostC}, []string{hostB}, testRate)
		data := make([]byte, 5*testRate)
		_, _ = rand.NewChaCha8([32]byte{}).Read(data)
		start := time.Now()
		var running sync.WaitGroup
		for _, from := range []string{hostA, hostC} {
			near, far := connectToB(t, n, from)
			running.Go(func() {
				defer near.Close()
				if _, err := near.Write(data); err != nil || time.Since(start) < 8*time.Second {
					t.Errorf("the write returned %v after %v, want it to block for 8s or more", err, time.Since(start))
				}
			})
			running.Go(func() {
				got, err := io.ReadAll(far)
				if took := time.Since(start); err != nil || !bytes.Equal(got, data) || took.Round(time.Second/2) != 10*time.Second {
					t.Errorf("read %d of %d bytes in %v (%v), want all in 10s", len(got), len(data), took, err)
				}
			})
		}
		running.Wait()
		if got := b.BytesSent(); got != int64(2*len(data)) {
			t.Errorf("%d bytes were sent, want %d", got, 2*len(data))
		}
	})
}

func TestCutStreamUsesNoBandwidth(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := New(Options{})
		near, far := connectToB(t, n, hostA)
		b := n.AddBottleneck([]string{hostA}, []string{hostB}, testRate)
		n.CutLink(hostA, hostB)
		if _, err := near.Write(make([]byte, testRate/2)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if b.BytesSent() > 0 {
			t.Errorf("%d bytes crossed a cut link", b.BytesSent())
		}
		n.Heal()
		start := time.Now()
		_, err := io.ReadFull(far, make([]byte, testRate/2))
		if took := time.Since(start).Round(time.Millisecond); err != nil || took != time.Second/2 {
			t.Errorf("the data arrived after %v (%v), want 500ms", took, err)
		}
	})
}

func TestPacketsQueueAtBottleneck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, from, to := newTransportPair(t, Options{})
		n.AddBottleneck([]string{hostA}, []string{hostB}, testRate)
		near, _ := connectToB(t, n, hostA)
		if _, err := near.Write(make([]byte, testRate/2)); err != nil {
			t.Fatal(err)
		}
		start := time.Now()
		for range 100 {
			if _, err := from.WriteTo(make([]byte, 1<<10), addrB); err != nil {
				t.Fatal(err)
			}
		}
		if p := <-to.PacketCh(); p.Timestamp.Sub(start) < queueDelay {
			t.Errorf("a packet passed a full queue in %v", p.Timestamp.Sub(start))
		}
		time.Sleep(time.Minute)
		if arrived := 1 + len(to.PacketCh()); arrived > 10 {
			t.Errorf("%d of 100 packets arrived, want the queue to drop most", arrived)
		}
	})
}
