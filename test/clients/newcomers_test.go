//go:build unix

package clients

import (
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/proctest"
)

// site is a proxy's configuration, with placeholders for its port, a node's address and a certificate.
type site struct {
	name, program, config string
}

const haproxyDefaults = `
defaults
	mode http
	timeout connect 5s
	timeout client 50s
	timeout server 50s
backend nodes
	server one {node}
frontend front
`

// newcomerSites are as short as the examples in each proxy's own manual. nginx therefore talks HTTP/1.0 to the node.
var newcomerSites = []site{
	{"nginx", "nginx", `server { listen 127.0.0.1:{port}; location / { proxy_pass http://{node}; } }`},
	{"nginx with TLS", "nginx", `
		upstream backend { server {node}; }
		gzip on; gzip_types *; gzip_min_length 1;
		server { listen 127.0.0.1:{port} ssl default_server; ssl_reject_handshake on; }
		server {
			listen 127.0.0.1:{port} ssl http2;
			server_name localhost;
			ssl_certificate {pem}; ssl_certificate_key {pem};
			location / { proxy_pass http://backend/; proxy_set_header Host $host; }
		}`},
	{"haproxy with TLS", "haproxy", haproxyDefaults + `
	bind 127.0.0.1:{port} ssl crt {pem} alpn h2,http/1.1 strict-sni
	compression algo gzip
	use_backend nodes if { hdr(host) -i localhost:{port} } { ssl_fc_alpn http/1.1 } { hdr(user-agent) -m found }
`},
	{"caddy", "caddy", "http://localhost:{port} {\n encode gzip\n reverse_proxy {node}\n}"},
}

// start runs the proxy in front of a node. It returns its URL, and the options with which a client reaches it.
func (s site) start(t *testing.T, node string) (url string, options fields) {
	addresses, err := spawn.FreeAddrs(1)
	must(t, err)
	_, port, _ := net.SplitHostPort(addresses[0])
	pem := filepath.Join(t.TempDir(), "site.pem")
	url, options = "http://localhost:"+port, fields{"discover": false}
	if strings.Contains(s.config, "{pem}") {
		certificate, err := exec.CommandContext(t.Context(), "openssl", strings.Fields("req -x509 -newkey ec -pkeyopt "+
			"ec_paramgen_curve:P-256 -nodes -keyout - -subj /O=site -addext subjectAltName=DNS:localhost")...).Output()
		must(t, err)
		must(t, os.WriteFile(pem, certificate, 0o600))
		url, options["ca"] = "https://localhost:"+port, pem
	}
	config := strings.NewReplacer("{port}", port, "{node}", node, "{pem}", pem).Replace(s.config)
	proctest.RunProxy(t, s.program, config, addresses[0])
	return url, options
}

// eachSite runs a subtest for every site. They mostly wait, so all run at once.
func eachSite(t *testing.T, sites []site, test func(*testing.T, site)) {
	var running sync.WaitGroup
	for _, s := range sites {
		running.Go(func() { t.Run(s.name, func(t *testing.T) { test(t, s) }) })
	}
	running.Wait()
}

// TestNewcomerProxies uses the libraries behind proxies that were configured without knowledge of Starling.
func TestNewcomerProxies(t *testing.T) {
	long.Test(t)
	t.Parallel()
	// As behind a firewall, the addresses that discovery returns never answer.
	c := startNodes(t, 1, func(_ int, n *proctest.Node) {
		silent, err := net.Listen("tcp", "127.0.0.1:0")
		must(t, err)
		t.Cleanup(func() { must(t, silent.Close()) })
		n.Args = append(n.Args, "--api-advertise", silent.Addr().String())
	})
	var drivers []*driver
	for library := range driverCommands {
		drivers = append(drivers, startDriver(t, root, library))
	}
	eachSite(t, newcomerSites, func(t *testing.T, s site) {
		relay := startCutter(t, c.apis[0])
		url, options := s.start(t, relay.address)
		for _, d := range drivers {
			t.Run(d.library, func(t *testing.T) {
				u := d.open(t, options, url).inNewBucket("linearizable")
				testCallsBehindSite(scenario{user: u, cluster: c})
				relay.sweep(u, pageExchange(u), false, 997)
				relay.sweep(u, feedExchange(u, url, options), false, 1999)

				discovering := maps.Clone(options)
				discovering["discover"] = true
				d.open(t, discovering, url).in(u.bucket).do("set", write(bob, "b", nil))
			})
		}
	})
	eachSite(t, unsupportedSites, func(t *testing.T, s site) {
		url, options := s.start(t, c.apis[0])
		value := "a"
		if strings.HasPrefix(s.name, "limit") { // the proxy answers while the library is still sending
			value = strings.Repeat("a", 2<<20)
		}
		for _, d := range drivers {
			err := d.open(t, options, url).fail("set", write(ann, value, nil))
			if !strings.Contains(err.Message, s.name) || err.Outcome != "rejected" || err.Reason == "UNREACHABLE" {
				t.Errorf("%s: got %+v, want a rejection that mentions %q", d.library, err, s.name)
			}
		}
	})
}

// testCallsBehindSite uses the keys that a proxy could normalize, and a value that it could compress. A proxy
// that compresses also weakens the ETag.
func testCallsBehindSite(s scenario) {
	value := strings.Repeat(allBytes(), 512)
	for _, text := range []string{".", "..", "//a/../%2F?#", allBytes()} {
		k := newKey(text, text)
		s.do("set", write(k, "", fields{"if_absent": true}))
		s.do("set", write(k, value, fields{"if_version": s.get(k).Version}))
		stored, err := s.cluster.reference.Get(s.Context(), s.bucket, client.NewKey(text, text))
		must(s.T, err)
		s.equal("stored", itemOf(stored).texts(), []string{value})
		s.wantValues(k, value)
		s.do("delete", fields{"key": k})
		s.wantValues(k)
		value = text
	}
}

// unsupportedSites are named after a text that the library's error must contain.
var unsupportedSites = []site{
	{"redirects", "nginx", `server { listen 127.0.0.1:{port}; return 301 https://$host$request_uri; }`},
	{"path prefix", "nginx", `server { listen 127.0.0.1:{port}; location /db/ { proxy_pass http://{node}/; } }`},
	{"HTTP/2", "nginx", `server { listen 127.0.0.1:{port} http2; location / { proxy_pass http://{node}; } }`},
	{"--api-hosts", "nginx", `upstream db.example { server {node}; }
		server { listen 127.0.0.1:{port}; location / { proxy_pass http://db.example; } }`},
	{"check the URL", "caddy", "http://other.example:{port} {\n reverse_proxy {node}\n}"},
	{"limit on request bodies", "nginx", newcomerSites[0].config},
	{"limit on request bodies", "haproxy", haproxyDefaults + `
	bind 127.0.0.1:{port}
	http-request deny deny_status 413 if { hdr_val(content-length) gt 1000000 }
	default_backend nodes
`},
	{"limit on request bodies", "haproxy", haproxyDefaults + `
	bind 127.0.0.1:{port} ssl crt {pem}
	http-request deny deny_status 413 if { hdr_val(content-length) gt 1000000 }
	default_backend nodes
`},
}
