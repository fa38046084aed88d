package node

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// publicAddrListener is a listener whose connections seem to come from a public address.
type publicAddrListener struct{ net.Listener }

type publicAddrConn struct{ net.Conn }

func (l publicAddrListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	return publicAddrConn{c}, err
}

func (publicAddrConn) RemoteAddr() net.Addr {
	return &net.TCPAddr{IP: net.IPv4(203, 0, 113, 9), Port: 4000}
}

// startWithPublicClients starts a single-node cluster whose clients appear to have a public address.
func startWithPublicClients(t *testing.T, change func(*config.Config)) *Node {
	t.Helper()
	return startSingleNode(t, Options{Listen: func(network, addr string) (net.Listener, error) {
		l, err := net.Listen(network, addr)
		return publicAddrListener{l}, err
	}}, change)
}

func startSingleNode(t testing.TB, o Options, change func(*config.Config)) *Node {
	t.Helper()
	c := config.Default()
	c.Name, c.Dir, c.BootstrapExpect, c.Partitions = "n1", t.TempDir(), 1, 16
	c.ClientAddr, c.PeerAddr, c.GossipAddr, c.HTTPAddr = "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0"
	change(&c)
	o.Config = c
	n, err := Start(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		if err := n.Close(ctx); err != nil {
			t.Error(err)
		}
	})
	return n
}

// TestPublicClientsRequireTLS checks that a new cluster without TLS rejects clients at public addresses
// unless Insecure is set.
func TestPublicClientsRequireTLS(t *testing.T) {
	t.Parallel()
	for _, insecurely := range []bool{false, true} {
		n := startWithPublicClients(t, func(c *config.Config) { c.Insecure = insecurely })
		select {
		case <-n.Ready():
		case <-time.After(time.Minute):
			t.Fatal(n.status.NotReadyReason())
		}
		conn, err := grpc.NewClient(n.Addrs().Client, grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			t.Fatal(err)
		}
		_, err = pb.NewKVClient(conn).Get(t.Context(), &pb.GetRequest{Key: &pb.ItemKey{PartitionKey: []byte("a")}})
		if insecurely && err != nil {
			t.Error(err)
		}
		if !insecurely && (err == nil || !strings.Contains(err.Error(), "requires TLS for clients at public addresses")) {
			t.Errorf("from a public address: %v", err)
		}
		if err := conn.Close(); err != nil {
			t.Error(err)
		}
	}
}

// Without TLS, nodes at public addresses would reject each other, so they refuse to bootstrap a
// cluster and report why.
func TestNoClusterAtPublicAddresses(t *testing.T) {
	t.Parallel()
	n := startWithPublicClients(t, func(c *config.Config) { c.PeerAdvertise = "203.0.113.5:7401" })
	for began := time.Now(); !strings.Contains(n.status.NotReadyReason(), "has the public address 203.0.113.5:7401"); time.Sleep(10 * time.Millisecond) {
		if time.Since(began) > time.Minute {
			t.Fatal(n.status.NotReadyReason())
		}
	}
}
