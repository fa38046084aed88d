package cmdenv

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/transport/nodehttp"
)

// TestHTTPClientVerifiesNode checks that the client accepts a response only from the intended node.
func TestHTTPClientVerifiesNode(t *testing.T) {
	id, otherID := client.NodeID{1}, client.NodeID{2}
	for header, accepted := range map[string]bool{id.String(): true, otherID.String(): false, "": false} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set(nodehttp.IDHeader, header)
			http.Error(w, "starting", http.StatusServiceUnavailable)
		}))
		defer server.Close()
		p, err := new(Env).NewHTTPClient(time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		body, err := p.Get(t.Context(), client.NodeStatus{ID: id, HTTPAddr: server.Listener.Addr().String()}, "/readyz", 100)
		if err == nil || (string(body) == "starting\n") != accepted {
			t.Errorf("ID %q: got %q, %v; want accepted = %t", header, body, err, accepted)
		}
	}
}

// TestHTTPClientWithSharedClientHost checks that the client reaches the right node even if all
// nodes advertise the first node's HTTP address.
func TestHTTPClientWithSharedClientHost(t *testing.T) {
	var nodes []client.NodeStatus
	port := "0"
	for i, host := range []string{"127.0.0.1", "127.0.0.2", "127.0.0.3"} {
		l, err := net.Listen("tcp", net.JoinHostPort(host, port))
		if err != nil {
			t.Skipf("the test needs several loopback addresses: %v", err)
		}
		_, port, _ = net.SplitHostPort(l.Addr().String())
		n := client.NodeStatus{
			ID: client.NodeID{byte(i + 1)}, Name: host, HTTPAddr: "127.0.0.1:" + port,
			ClientAddr: fmt.Sprintf("127.0.0.1:74%d0", i), PeerAddr: host + ":7401",
		}
		nodes = append(nodes, n)
		handler := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set(nodehttp.IDHeader, n.ID.String())
			_, _ = fmt.Fprint(w, n.Name)
		})
		server := &httptest.Server{Listener: l, Config: &http.Server{Handler: handler}}
		server.Start()
		t.Cleanup(server.Close)
	}
	p, err := new(Env).NewHTTPClient(time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range nodes {
		if body, err := p.Get(t.Context(), n, "/metrics", 100); string(body) != n.Name || err != nil {
			t.Errorf("node %s: got %q, %v", n.Name, body, err)
		}
	}
}
