package transport

import (
	"errors"
	"net"
	"testing"
	"time"
)

// tcpNode is one process of a node on real TCP, with the default dialer that a real node uses.
type tcpNode struct {
	pool *Pool
	peer Peer
}

func startTCPNode(t *testing.T, node byte, processID uint64, uptime time.Duration) tcpNode {
	t.Helper()
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	o := testOptions(nil, testIdentity(node))
	o.ProcessID, o.Processes = processID, NewProcesses(lis.Addr().String(), fakeNodeOf(&o))
	o.Processes.self.started = time.Now().Add(-uptime)
	s, p := serveOn(lis, o, echoHandler), NewPool(o)
	t.Cleanup(func() { p.Close(); s.stop() })
	return tcpNode{pool: p, peer: Peer{ID: NodeID{node}, Addr: lis.Addr().String()}}
}

func TestServerRefusesDuplicateOverTCP(t *testing.T) {
	ctx := timeoutContext(t, time.Minute)
	peer := startTCPNode(t, 2, 1, time.Hour).peer
	original, duplicate := startTCPNode(t, 1, 2, time.Hour), startTCPNode(t, 1, 3, 0)
	if _, err := original.pool.Call(ctx, peer, pingRequest()); err != nil {
		t.Fatal(err)
	}
	_, err := duplicate.pool.Call(ctx, peer, pingRequest())
	refused, ok := errors.AsType[*HelloRefusedError](err)
	if !ok || refused.Reason != reasonDuplicateNode || refused.originalAddr != original.peer.Addr {
		t.Errorf("the duplicate's call returned %v, want a refusal that names %s", err, original.peer.Addr)
	}
	if _, err := original.pool.Call(ctx, peer, pingRequest()); err != nil {
		t.Errorf("the original's next call failed: %v", err)
	}
}
