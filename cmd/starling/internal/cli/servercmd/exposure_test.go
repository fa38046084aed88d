package servercmd

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/internal/testcluster/memnet"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

const (
	nodeHost    = "10.0.0.1"
	privateHost = "10.0.0.2"
	publicHost  = "203.0.113.2"
)

// exposureCases lists, for each value of --insecure, whether a host gets data without authentication.
var exposureCases = []struct {
	insecure, from string
	getsData       bool
}{
	{"off", "127.0.0.1", true}, {"off", nodeHost, true}, {"off", privateHost, false}, {"off", publicHost, false},
	{"off", "::1", true}, {"off", "fd00::2", false}, {"off", "fe80::2", false},
	{"private", privateHost, true}, {"private", "fd00::2", true}, {"private", publicHost, false},
	{"private", "2001:db8::2", false},
	{"on", publicHost, true},
}

// machine is a host in a simulated network.
type machine struct {
	*testing.T
	network *memnet.Network
	host    string
}

func newMachine(t *testing.T, host string) machine {
	t.Cleanup(func() { time.Sleep(time.Minute) }) // gossip probes outlive their node
	return machine{t, memnet.New(memnet.Options{}), host}
}

func (m machine) another(host string) machine { return machine{m.T, m.network, host} }

func (m machine) dial(ctx context.Context, addr string) (net.Conn, error) {
	return m.network.DialTCP(ctx, m.host, addr)
}

// startNode starts a node whose settings name loopback addresses, so that it passes the check at startup.
// It listens on the machine's address all the same, as an embedder's listener may.
func (m machine) startNode(level string, clusterSize int) *node.Node {
	c := config.Default()
	c.Name, c.Dir, c.Partitions, c.BootstrapExpect, c.Join = m.host, "/data", 4, clusterSize, []string{nodeHost + ":7402"}
	c.APIAddr, c.GossipAdvertise, c.Pprof, c.APIShutdownDelay = "127.0.0.1:7404", m.host, true, 0
	c.CacheBytes, c.MemTableBytes, c.ItemCacheBytes = 1<<20, 1<<20, 1<<20
	c.Insecure, c.InsecurePrivate = level == "on", level == "private"
	gossip, err := m.network.ListenGossip(m.host + ":7402")
	if err != nil {
		m.Fatal(err)
	}
	n, err := node.Start(context.Background(), node.Options{
		Config: c, FS: vfs.NewMem(), Console: NewConsole, API: NewAPI, GossipTransport: gossip, Dial: m.dial,
		Listen: func(_, addr string) (net.Listener, error) {
			return m.network.ListenTCP(strings.Replace(addr, "127.0.0.1", m.host, 1))
		},
	})
	if err != nil {
		m.Fatal(err)
	}
	m.Cleanup(func() {
		if err := CloseNode(n, c.DrainTimeout); err != nil {
			m.Error(err)
		}
	})
	return n
}

// request sends an HTTP request to the node. target is a port and a path.
func (m machine) request(method, target, body string, header ...string) (code int, page string) {
	transport := &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(ctx context.Context, _, addr string) (net.Conn, error) { return m.dial(ctx, addr) },
	}
	r, err := http.NewRequestWithContext(m.Context(), method, "http://"+nodeHost+":"+target, strings.NewReader(body))
	if err != nil {
		m.Fatal(err)
	}
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	reply, err := transport.RoundTrip(r)
	if err != nil {
		m.Fatal(err)
	}
	text, err := io.ReadAll(reply.Body)
	if err = errors.Join(err, reply.Body.Close()); err != nil {
		m.Fatal(err)
	}
	return reply.StatusCode, string(text)
}

func (m machine) getOverGRPC() error {
	conn, err := grpc.NewClient("passthrough:///"+nodeHost+":7400", grpc.WithContextDialer(m.dial),
		grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		m.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	_, err = pb.NewKVClient(conn).Get(m.Context(), &pb.GetRequest{Key: &pb.ItemKey{PartitionKey: []byte("k")}})
	return err
}

func TestInsecureDecidesWhoGetsData(t *testing.T) {
	for _, c := range exposureCases {
		t.Run(c.insecure+" from "+c.from, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				own := newMachine(t, nodeHost)
				<-own.startNode(c.insecure, 1).Ready()
				if code, page := own.request("PUT", "7404/v1/buckets/default/items/k", "SECRET"); code/100 != 2 {
					t.Fatal(code, page)
				}
				own.request("GET", "7403/", "") // fills the console's caches
				own.another(c.from).checkAccess(c.getsData)
			})
		})
	}
}

// checkAccess checks that the machine may use either all ways to the node's data, or none.
func (m machine) checkAccess(allowed bool) {
	wantHTTP, wantGRPC := http.StatusOK, codes.OK
	if !allowed {
		wantHTTP, wantGRPC = http.StatusUnauthorized, codes.Unauthenticated
	}
	for _, target := range []string{
		"7403/", "7403/top", "7403/login", "7403/key?bucket=default&key=k", "7403/items?bucket=default",
		"7403/debug/log", "7403/debug/node", "7403/debug/pprof/", "7404/v1/buckets/default/items/k",
	} {
		code, page := m.request("GET", target, "")
		if code != wantHTTP || !allowed && (strings.Contains(page, "SECRET") || !strings.Contains(page, "--insecure")) {
			m.Errorf("%s: got %d, want %d: %.300s", target, code, wantHTTP, page)
		}
	}
	code, page := m.request("POST", "7404/", "{}", "X-Amz-Target", "DynamoDB_20120810.ListTables")
	if (code == http.StatusOK) != allowed {
		m.Errorf("DynamoDB: got %d: %s", code, page)
	}
	if err := m.getOverGRPC(); status.Code(err) != wantGRPC {
		m.Errorf("gRPC: got %v, want %v", err, wantGRPC)
	}
}

func TestMetricsAndProbesStayOpenToPrivateNetworks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		own := newMachine(t, nodeHost)
		<-own.startNode("off", 1).Ready()
		for host, want := range map[string]int{privateHost: http.StatusOK, publicHost: http.StatusUnauthorized} {
			for _, path := range []string{"/metrics", "/healthz", "/readyz", "/readyz?settled&complete&connected"} {
				if code, page := own.another(host).request("GET", "7403"+path, ""); code != want {
					t.Errorf("%s from %s: got %d, want %d: %.300s", path, host, code, want, page)
				}
			}
		}
	})
}

func TestInsecureDecidesWhoMayBeAPeer(t *testing.T) {
	for level, formsCluster := range map[string]bool{"off": false, "private": true} {
		t.Run(level, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				own := newMachine(t, nodeHost)
				first := own.startNode("private", 2)
				own.another(privateHost).startNode(level, 2)
				time.Sleep(30 * time.Second)
				if reason := first.NotReady(); (reason == "") != formsCluster {
					t.Errorf("the first node's reason for not being ready is %q", reason)
				}
			})
		})
	}
}
