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
// Current releases identify themselves with an ID header; older ones report only a name, or
// nothing.
func TestHTTPClientVerifiesNode(t *testing.T) {
	id, otherID := client.NodeID{1}, client.NodeID{2}
	report := func(name, cluster string) string {
		return fmt.Sprintf(`{"name":%q,"settings":{"cluster":%q}}`, name, cluster)
	}
	const local, remote = "127.0.0.1:7401", "192.0.2.1:7401" // peer addresses, which are never dialed
	for name, c := range map[string]struct {
		header, report, peerAddr string
		liveness                 client.Liveness
		accepted                 bool
	}{
		"same ID":                     {id.String(), "", remote, client.Dead, true},
		"same name but another ID":    {otherID.String(), report("b", "shop"), local, client.Alive, false},
		"no ID, same name":            {"", report("b", "shop"), remote, client.Alive, true},
		"no ID, another name":         {"", report("a", "shop"), local, client.Alive, false},
		"no ID, another cluster":      {"", report("b", "dev"), local, client.Alive, false},
		"anonymous, local cluster":    {"", "", local, client.Alive, true},
		"anonymous, node is remote":   {"", "", remote, client.Alive, false},
		"anonymous, node is not live": {"", "", local, client.Dead, false},
	} {
		t.Run(name, func(t *testing.T) {
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if c.header != "" {
					w.Header().Set(nodehttp.IDHeader, c.header)
				}
				switch {
				case r.URL.Path == "/readyz":
					http.Error(w, "starting", http.StatusServiceUnavailable)
				case c.report == "":
					http.NotFound(w, r)
				default:
					_, _ = fmt.Fprint(w, c.report)
				}
			}))
			defer server.Close()
			p, err := new(Env).NewHTTPClient("shop", nil, time.Minute)
			if err != nil {
				t.Fatal(err)
			}
			body, err := p.Get(t.Context(), client.NodeStatus{
				ID: id, Name: "b", HTTPAddr: server.Listener.Addr().String(), PeerAddr: c.peerAddr, Liveness: c.liveness,
			}, "/readyz", 100)
			if err == nil || (string(body) == "starting\n") != c.accepted {
				t.Errorf("got %q, %v; want accepted = %t", body, err, c.accepted)
			}
		})
	}
}

// TestHTTPClientWithSharedClientHost checks that the client reaches the right node even if all
// nodes advertise the first node's HTTP address.
func TestHTTPClientWithSharedClientHost(t *testing.T) {
	for _, sendsID := range []bool{true, false} {
		var nodes []client.NodeStatus
		port := "0"
		for i, host := range []string{"127.0.0.1", "127.0.0.2", "127.0.0.3"} {
			l, err := net.Listen("tcp", net.JoinHostPort(host, port))
			if err != nil {
				t.Skipf("the test needs several loopback addresses: %v", err)
			}
			_, port, _ = net.SplitHostPort(l.Addr().String())
			n := client.NodeStatus{
				ID: client.NodeID{byte(i + 1)}, Name: host, Liveness: client.Alive, HTTPAddr: "127.0.0.1:" + port,
				ClientAddr: fmt.Sprintf("127.0.0.1:74%d0", i), PeerAddr: host + ":7401",
			}
			nodes = append(nodes, n)
			handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if sendsID {
					w.Header().Set(nodehttp.IDHeader, n.ID.String())
				}
				if r.URL.Path != "/metrics" {
					w.WriteHeader(http.StatusNotFound)
				}
				_, _ = fmt.Fprint(w, n.Name)
			})
			server := &httptest.Server{Listener: l, Config: &http.Server{Handler: handler}}
			server.Start()
			t.Cleanup(server.Close)
		}
		p, err := new(Env).NewHTTPClient("shop", nodes, time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		for i, n := range nodes {
			want := n.Name
			if i == 0 && !sendsID { // this node has only the shared address
				want = ""
			}
			if body, err := p.Get(t.Context(), n, "/metrics", 100); string(body) != want || (err != nil) != (want == "") {
				t.Errorf("node %s, sends ID: %t: got %q, %v; want %q", n.Name, sendsID, body, err, want)
			}
		}
	}
}
