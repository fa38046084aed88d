package transport

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/internal/peerpb"
	"google.golang.org/protobuf/proto"
)

func TestValidateHello(t *testing.T) {
	self := testIdentity(2)
	good := testIdentity(1).hello(self.NodeID, time.Now())
	tests := []struct {
		name   string
		change func(*peerpb.Hello)
		reason string
	}{
		{"the same cluster", func(*peerpb.Hello) {}, ""},
		{"a candidate", func(h *peerpb.Hello) { h.ClusterId = nil; h.Incarnation = 0 }, ""},
		{"another protocol", func(h *peerpb.Hello) { h.Protocol = 2 }, reasonWrongProtocol},
		{"another cluster's name", func(h *peerpb.Hello) { h.Cluster = "flock" }, "WRONG_CLUSTER"},
		{"a candidate of another cluster", func(h *peerpb.Hello) { h.ClusterId = nil; h.Cluster = "flock" }, "WRONG_CLUSTER"},
		{"another cluster of the same name", func(h *peerpb.Hello) { h.ClusterId = []byte("fedcba9876543210") }, "WRONG_CLUSTER"},
		{"another incarnation", func(h *peerpb.Hello) { h.Incarnation = 1 }, "WRONG_CLUSTER"},
		{"meant for another node", func(h *peerpb.Hello) { h.ToNodeId = make([]byte, 16) }, reasonWrongNode},
		{"meant for nobody", func(h *peerpb.Hello) { h.ToNodeId = nil }, reasonWrongNode},
		{"no node id", func(h *peerpb.Hello) { h.NodeId = nil }, reasonBadHello},
		{"a zero node id", func(h *peerpb.Hello) { h.NodeId = make([]byte, 16) }, reasonBadHello},
		{"a short cluster id", func(h *peerpb.Hello) { h.ClusterId = []byte("short") }, reasonBadHello},
		{"a long name", func(h *peerpb.Hello) { h.Name = string(make([]byte, 300)) }, reasonBadHello},
	}
	for _, tt := range tests {
		h := proto.Clone(good).(*peerpb.Hello)
		tt.change(h)
		bootstrapping, refused := self.validateHello(h)
		switch {
		case tt.reason == "" && refused != nil, tt.reason != "" && (refused == nil || refused.Reason != tt.reason):
			t.Errorf("%s: %v", tt.name, refused)
		case bootstrapping != (refused == nil && len(h.ClusterId) == 0):
			t.Errorf("%s: bootstrapping = %v", tt.name, bootstrapping)
		}
	}
	if _, refused := self.validateHello(nil); refused == nil {
		t.Error("a nil Hello was accepted")
	}
}

func TestDifferentClustersRejectEachOther(t *testing.T) {
	mismatches := map[string]func(*Identity){
		"another cluster's name": func(id *Identity) { id.Cluster = "flock" },
		"another cluster's id":   func(id *Identity) { id.ClusterID = []byte("fedcba9876543210") },
		"another incarnation":    func(id *Identity) { id.Incarnation = 7 },
		"another node id":        func(id *Identity) { id.NodeID = NodeID{9} },
	}
	for name, change := range mismatches {
		t.Run(name, func(t *testing.T) {
			handled := Handler(func(context.Context, Peer, []*Request) { t.Error("a request was handled") })
			id := testIdentity(2)
			change(&id)
			_, p, s := newPoolAndServer(t, handled, func(_, s *Options) {
				fakeNodeOf(s).self = func() Identity { return id }
			})
			_, err := p.Call(t.Context(), peerTwo, pingRequest())
			var re *HelloRefusedError
			if !errors.As(err, &re) || re.Peer != peerTwo {
				t.Fatalf("got %v", err)
			}
			if st := s.Server.Stats(); st.HellosRefused != 1 || st.Requests != 0 {
				t.Errorf("stats: %+v", st)
			}
		})
	}
}

// A node that restarts at the same address with an empty disk, and thus a new ID, is not mistaken
// for the old node.
func TestAddressTakenByAnotherNode(t *testing.T) {
	n, p, s := newPoolAndServer(t, echoHandler, nil)
	if _, err := p.Call(t.Context(), peerTwo, pingRequest()); err != nil {
		t.Fatal(err)
	}
	n.kill("two")
	s.stop()
	replacement := startServer(n, "two", testOptions(n, testIdentity(3)), echoHandler)
	defer replacement.stop()
	for {
		_, err := p.Call(t.Context(), peerTwo, pingRequest())
		var re *HelloRefusedError
		if errors.As(err, &re) && re.Reason == reasonWrongNode {
			return
		}
		if err == nil {
			t.Fatal("another node answered")
		}
		p.ResetBackoff(peerTwo.ID)
	}
}

func TestUnjoinedNodesMayOnlyBootstrap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var client, server atomic.Pointer[Identity]
		setIdentity := func(p *atomic.Pointer[Identity], n byte, cluster []byte) {
			id := testIdentity(n)
			id.ClusterID = cluster
			p.Store(&id)
		}
		setIdentity(&client, 1, nil)
		setIdentity(&server, 2, nil)
		_, p, _ := newPoolAndServer(t, echoHandler, func(c, s *Options) {
			fakeNodeOf(c).self = func() Identity { return *client.Load() }
			fakeNodeOf(s).self = func() Identity { return *server.Load() }
		})
		pull := &peerpb.PeerRequest{Body: &peerpb.PeerRequest_PullState{PullState: &peerpb.PullState{}}}
		expect := func(when, readReason string) {
			t.Helper()
			if _, err := p.Call(t.Context(), peerTwo, pull); err != nil {
				t.Errorf("%s: pull: %v", when, err)
			}
			if _, err := p.Call(t.Context(), peerTwo, readRequest("x")); reasonOf(err) != readReason {
				t.Errorf("%s: read: %v", when, err)
			}
		}
		expect("both are candidates", "NOT_READY")
		setIdentity(&client, 1, testClusterID)
		expect("the caller has joined", "NOT_READY")
		setIdentity(&server, 2, testClusterID)
		expect("both have joined", "")
		setIdentity(&client, 1, nil)
		expect("a candidate calls", "WRONG_CLUSTER")

		setIdentity(&client, 1, []byte("fedcba9876543210"))
		var re *HelloRefusedError
		if _, err := p.Call(t.Context(), peerTwo, pull); !errors.As(err, &re) {
			t.Errorf("another cluster: %v", err)
		}
	})
}

// An open stream ends when the server's cluster incarnation changes.
func TestIncarnationChangeEndsStream(t *testing.T) {
	var incarnation atomic.Uint64
	_, p, _ := newPoolAndServer(t, echoHandler, func(_, s *Options) {
		fakeNodeOf(s).self = func() Identity { id := testIdentity(2); id.Incarnation = incarnation.Load(); return id }
	})
	if _, err := p.Call(t.Context(), peerTwo, pingRequest()); err != nil {
		t.Fatal(err)
	}
	incarnation.Store(1)
	for range 2 { // on the old stream, and on a new one
		_, err := p.Call(t.Context(), peerTwo, pingRequest())
		var re *HelloRefusedError
		if !errors.As(err, &re) || re.Reason != "WRONG_CLUSTER" {
			t.Errorf("got %v", err)
		}
	}
}

func TestHelloReportsClockOffset(t *testing.T) {
	offsets := make(chan time.Duration, 2)
	_, p, _ := newPoolAndServer(t, echoHandler, func(c, s *Options) {
		c.Now = func() time.Time { return time.Now().Add(time.Hour) }
		fakeNodeOf(c).onClockOffset = func(_ NodeID, d time.Duration) { offsets <- d }
		fakeNodeOf(s).onClockOffset = func(_ NodeID, d time.Duration) { offsets <- d }
	})
	if _, err := p.Call(t.Context(), peerTwo, pingRequest()); err != nil {
		t.Fatal(err)
	}
	for _, want := range []time.Duration{time.Hour, -time.Hour} {
		if got := <-offsets; (got - want).Abs() > time.Minute {
			t.Errorf("offset %v, expected %v", got, want)
		}
	}
}
