package membership

import (
	"context"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
	"go.uber.org/goleak"

	"github.com/starling-db/starling/internal/base/retrylog"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// listenAt returns a gossip transport that listens on real sockets at addr.
func listenAt(t *testing.T, addr string) memberlist.Transport {
	t.Helper()
	transport, _, err := Listen(t.Context(), addr, nil)
	if err != nil {
		t.Fatal(err)
	}
	return transport
}

// startLoopbackNode starts a node on real loopback sockets.
func startLoopbackNode(t *testing.T, i int, cluster string, join ...string) *Membership {
	t.Helper()
	id := nodeID(i)
	m, err := New(t.Context(), Options{
		ID:      id,
		Cluster: cluster,
		Seeds:   join, Transport: listenAt(t, "localhost:0"),
		Local: fixedMeta{&peerpb.GossipMeta{Attributes: &peerpb.NodeAttributes{Id: id[:], Name: "n"}}},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := m.Close(); err != nil {
			t.Error(err)
		}
	})
	return m
}

// eventuallyRealTime polls until holds returns true. It uses real time, for tests with real sockets.
func eventuallyRealTime(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !holds(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal(what)
		}
	}
}

func TestRealSockets(t *testing.T) {
	a := startLoopbackNode(t, 1, "one")
	b := startLoopbackNode(t, 2, "one", a.Addr())
	foreign := startLoopbackNode(t, 3, "two", a.Addr())
	eventuallyRealTime(t, "two nodes did not meet", func() bool { return len(a.Nodes()) == 1 && len(b.Nodes()) == 1 })
	eventuallyRealTime(t, "another cluster's gossip was not counted", func() bool {
		return a.Stats().ForeignClusterTraffic > 0
	})
	if len(foreign.Nodes()) != 0 {
		t.Errorf("clusters met: %v", foreign.Nodes())
	}
}

func TestRandomBytesAreHarmless(t *testing.T) {
	m := startLoopbackNode(t, 1, "one")
	rnd := rand.New(rand.NewPCG(5, 5))
	for range 50 {
		b := make([]byte, 1+rnd.IntN(1200))
		for i := range b {
			b[i] = byte(rnd.Uint32())
		}
		for _, network := range []string{"udp", "tcp"} {
			c, err := net.Dial(network, m.Addr())
			if err != nil {
				t.Fatal(err)
			}
			_, _ = c.Write(b)
			_ = c.Close()
		}
	}
	eventuallyRealTime(t, "garbage was not counted", func() bool { return m.Stats().InvalidTraffic > 50 })
	peer := startLoopbackNode(t, 2, "one", m.Addr())
	eventuallyRealTime(t, "the node does not gossip any more", func() bool { return len(peer.Nodes()) == 1 })
}

// Input with a valid label reaches memberlist, which must tolerate invalid lengths and truncated
// messages.
func TestGarbageAfterValidLabelIsHarmless(t *testing.T) {
	m := startLoopbackNode(t, 1, "one")
	label := clusterLabel("one")
	head := append([]byte{244, byte(len(label))}, label...)
	rnd := rand.New(rand.NewPCG(6, 6))
	for i := range 200 {
		b := append([]byte{}, head...)
		b = append(b, byte(i%14))
		for range rnd.IntN(100) {
			b = append(b, byte(rnd.Uint32()))
		}
		network := "udp"
		if i%4 == 0 {
			network = "tcp"
		}
		c, err := net.Dial(network, m.Addr())
		if err != nil {
			t.Fatal(err)
		}
		_, _ = c.Write(b)
		_ = c.Close()
	}
	peer := startLoopbackNode(t, 2, "one", m.Addr())
	eventuallyRealTime(t, "the node does not gossip any more", func() bool { return len(peer.Nodes()) == 1 })
}

func TestIdleStreamsAreBounded(t *testing.T) {
	m := startLoopbackNode(t, 1, "one")
	var open []net.Conn
	defer func() {
		for _, c := range open {
			_ = c.Close()
		}
	}()
	for range maxStreams + 20 {
		c, err := net.Dial("tcp", m.Addr())
		if err != nil {
			t.Fatal(err)
		}
		open = append(open, c)
	}
	eventuallyRealTime(t, "streams beyond the bound were not rejected", func() bool { return m.Stats().ExcessStreams >= 20 })
	last := open[len(open)-1]
	_ = last.SetReadDeadline(time.Now().Add(5 * time.Second))
	if _, err := last.Read(make([]byte, 1)); err == nil || err != io.EOF && !strings.Contains(err.Error(), "reset") {
		t.Errorf("the last stream: %v", err)
	}
}

func TestListenErrors(t *testing.T) {
	taken, addr, err := Listen(t.Context(), "127.0.0.1:0", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = taken.Shutdown() }()
	// The resolver rejects a host name with an empty label without sending a DNS query.
	for _, bind := range []string{addr, "nowhere", "127.0.0.1:99999", "empty..label:1"} {
		if _, _, err := Listen(t.Context(), bind, nil); err == nil {
			t.Errorf("listened on %s", bind)
		}
	}
}

func TestUnspecifiedAddressIsNotAdvertised(t *testing.T) {
	id := nodeID(1)
	_, err := New(t.Context(), Options{
		ID: id, Cluster: "c", Transport: listenAt(t, ":0"),
		Local: fixedMeta{&peerpb.GossipMeta{Attributes: &peerpb.NodeAttributes{Id: id[:]}}},
	})
	if err == nil || !strings.Contains(err.Error(), "advertise") {
		t.Errorf("got %v", err)
	}
}

func TestResolvePrefersIPv4(t *testing.T) {
	resolve := func(_ context.Context, host string) ([]netip.Addr, error) {
		return []netip.Addr{netip.MustParseAddr("fd00::1"), netip.MustParseAddr("10.1.2.3")}, nil
	}
	if ip, err := resolveOne(t.Context(), "n1", resolve); err != nil || ip.String() != "10.1.2.3" {
		t.Errorf("%v, %v", ip, err)
	}
}

func TestLogAdapterLowersLevels(t *testing.T) {
	var out strings.Builder
	l := newLogAdapter(slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelDebug})), nil)
	l.Printf("[ERR] memberlist: Push/Pull with x failed")
	l.Printf("[WARN] memberlist: refuting")
	l.Printf("[DEBUG] memberlist: stream")
	for _, want := range []string{
		`level=WARN msg="gossip: Push/Pull with x failed"`, `level=INFO msg="gossip: refuting"`, `level=DEBUG msg="gossip: stream"`,
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q lacks %s", out.String(), want)
		}
	}
}

func TestLogAdapterNamesNodesAndLimitsRepeats(t *testing.T) {
	var out strings.Builder
	n2 := Node{ID: ring.NodeID{2}, Addr: "10.0.0.2:7402", Meta: &peerpb.GossipMeta{Attributes: &peerpb.NodeAttributes{Name: "n2"}}}
	other := Node{ID: ring.NodeID{3}, Addr: "10.0.0.3:7402"}
	l := newLogAdapter(retrylog.New(slog.New(slog.NewTextHandler(&out, nil))), func() []Node { return []Node{n2, other} })
	for i := range 3 {
		l.Printf("[ERR] memberlist: Failed fallback TCP ping: read tcp 10.0.0.1:4596%d->%s: i/o timeout", i, n2.Addr)
	}
	l.Printf("[WARN] memberlist: Refuting a suspect message (from: %v)", n2.ID)
	if got := out.String(); strings.Count(got, "\n") != 2 || strings.Count(got, " node=n2\n") != 2 {
		t.Errorf("got\n%swant two lines that name n2", got)
	}
}
