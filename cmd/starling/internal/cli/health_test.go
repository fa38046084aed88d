package cli

import (
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/servercmd"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/httpapi"
)

// TestHealth checks a node that waits for bootstrap, a node that is ready, and an address without a
// node.
func TestHealth(t *testing.T) {
	settings := config.Default()
	settings.Name, settings.Dir = "a", t.TempDir()
	for _, addr := range []*string{&settings.ClientAddr, &settings.PeerAddr, &settings.GossipAddr, &settings.HTTPAddr} {
		*addr = "127.0.0.1:0"
	}
	settings.BootstrapExpect = 0
	n, stop := startNode(t, settings)
	addr := n.HTTP
	r := cli{}.run(t, "health", "--http-addr", addr)
	for deadline := time.Now().Add(time.Minute); strings.Contains(r.stderr, "starting") && time.Now().Before(deadline); {
		time.Sleep(10 * time.Millisecond) // the node is still starting
		r = cli{}.run(t, "health", "--http-addr", addr)
	}
	if r.code != cmdenv.ExitFailed || !strings.Contains(r.stderr, "is not ready: ") ||
		!strings.Contains(r.stderr, "waiting") {
		t.Errorf("a node without a cluster: exit %d: %s", r.code, r.stderr)
	}
	stop()
	if r := (cli{}).run(t, "health", "--http-addr", addr); r.code != cmdenv.ExitConnect ||
		strings.Contains(r.stderr, "--addr") {
		t.Errorf("no node: exit %d: %s", r.code, r.stderr)
	}

	settings.Dir, settings.BootstrapExpect = t.TempDir(), 1
	n, _ = startNode(t, settings)
	addr, client := n.HTTP, n.Client
	if r = (cli{}).run(t, "health", "--http-addr", addr, "--wait", "1m"); r.code != cmdenv.ExitOK {
		t.Fatalf("a single-node cluster: exit %d: %s", r.code, r.stderr)
	}
	if r.out != "ready\n" || r.stderr != "" {
		t.Errorf("stdout = %q, stderr = %q", r.out, r.stderr)
	}
	if r := (cli{}).run(t, "health", "--addr", client); r.code != cmdenv.ExitOK || r.out != "ready\n" {
		t.Errorf("by its client port: exit %d, %q %s", r.code, r.out, r.stderr)
	}
	if r := (cli{}).run(t, "health", "--addr", client+","+unusedAddr(t), "--wait", "10ms"); r.code != cmdenv.ExitConnect {
		t.Errorf("with a second, unreachable address: exit %d: %s", r.code, r.stderr)
	}
	checkHealthTargets(t, client, addr)
	var out struct {
		Ready bool
		Addr  string `json:"http_addr"`
	}
	text := cli{}.mustRun(t, "health", "-o", "json", "--http-addr", addr)
	if err := json.Unmarshal([]byte(text), &out); err != nil || !out.Ready || out.Addr != addr {
		t.Errorf("%q: %+v, %v", text, out, err)
	}
}

func TestHealthOfSpare(t *testing.T) {
	settings := config.Default()
	settings.Name, settings.Dir, settings.BootstrapExpect = "a", t.TempDir(), 1
	for _, addr := range []*string{&settings.ClientAddr, &settings.PeerAddr, &settings.GossipAddr, &settings.HTTPAddr} {
		*addr = "127.0.0.1:0"
	}
	member, _ := startNode(t, settings)
	settings.Name, settings.Dir, settings.BootstrapExpect, settings.Join = "b", t.TempDir(), 0, []string{member.Gossip}
	spare, _ := startNode(t, settings)
	for args, want := range map[string]string{
		"--http-addr " + spare.HTTP:                    "this node is a spare",
		"--http-addr " + spare.HTTP + " --settled":     "this node is a spare",
		"--addr " + spare.Client + "," + member.Client: "the node at " + spare.Client + " is a spare",
	} {
		got := cli{}.mustRun(t, strings.Fields("health --wait 1m "+args)...)
		if !strings.HasPrefix(got, "ready\n") || strings.Count(got, "is a spare") != 1 || !strings.Contains(got, want) {
			t.Errorf("%s: %q", args, got)
		}
	}
}

// checkHealthTargets checks which ports the health command probes, given the addresses of a ready
// node.
func checkHealthTargets(t *testing.T, client, web string) {
	dead := unusedAddr(t)
	for _, c := range []struct {
		environ, args string
		// want is the JSON on success, or empty if the command must probe a dead port.
		want string
	}{
		{"STARLING_ADDR=" + client, "", `{"addr":"` + client + `","http_addr":"","ready":true}`},
		{"STARLING_ADDR=" + client + "," + dead, "", ""},
		{"STARLING_ADDR=" + dead, "--http-addr " + web, `{"http_addr":"` + web + `","ready":true}`},
		{"STARLING_ADDR=" + dead + " STARLING_HTTP_ADDR=" + web, "", `{"http_addr":"` + web + `","ready":true}`},
		{"STARLING_ADDR=" + client + " STARLING_HTTP_ADDR=" + dead, "--settled", ""},
		{"STARLING_HTTP_ADDR=" + dead, "--addr " + client, `{"addr":"` + client + `","ready":true}`},
		{"", "--addr " + dead + " --http-addr " + web, ""},
		{"", "--addr " + client + " --http-addr " + dead, ""},
	} {
		r := cli{environ: strings.Fields(c.environ)}.run(t, strings.Fields("health -o json --timeout 1m "+c.args)...)
		if strings.TrimSpace(r.out) != c.want || c.want == "" && !strings.Contains(r.stderr, "no response from "+dead) {
			t.Errorf("%s health %s: exit %d: %s%s", c.environ, c.args, r.code, r.out, r.stderr)
		}
	}
}

// startNode starts a node, and returns its addresses and a function that stops it.
func startNode(t *testing.T, c config.Config) (node.Addrs, func()) {
	t.Helper()
	n, err := node.Start(t.Context(), node.Options{Config: c, API: httpapi.New})
	if err != nil {
		t.Fatal(err)
	}
	stop := func() {
		if err := servercmd.CloseNode(n, c.DrainTimeout); err != nil {
			t.Error(err)
		}
	}
	t.Cleanup(stop)
	return n.Addrs(), stop
}

// TestHealthOfOtherServices checks the errors of "health" for an HTTP server that is not Starling,
// an unresponsive port and invalid arguments.
func TestHealthOfOtherServices(t *testing.T) {
	other := httptest.NewServer(http.NotFoundHandler())
	defer other.Close()
	catchAll := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("Welcome")) }))
	defer catchAll.Close()
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = silent.Close() }()
	secure := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusUnauthorized) }))
	defer secure.Close()
	for _, c := range []struct {
		args []string
		code int
		want string
	}{
		{[]string{"--http-addr", secure.Listener.Addr().String()}, cmdenv.ExitFailed, "pass --cert-dir"},
		{
			[]string{"--http-addr", other.Listener.Addr().String()}, cmdenv.ExitFailed,
			"is not the HTTP address of a Starling node",
		},
		{[]string{"--http-addr", catchAll.Listener.Addr().String()}, cmdenv.ExitFailed, "is not the HTTP address of a Starling node"},
		{[]string{"--http-addr", silent.Addr().String(), "--timeout", "50ms"}, cmdenv.ExitConnect, "no response from"},
		{[]string{"--http-addr", "7403"}, cmdenv.ExitUsage, "must be host:port"},
		{[]string{"--timeout", "-1s"}, cmdenv.ExitUsage, "negative"},
		{[]string{"n1"}, cmdenv.ExitUsage, "health"},
	} {
		if r := (cli{}).run(t, append([]string{"health"}, c.args...)...); r.code != c.code ||
			!strings.Contains(r.stderr, c.want) {
			t.Errorf("%v: exit %d: %s", c.args, r.code, r.stderr)
		}
	}
}

func TestHealthShowsWarnings(t *testing.T) {
	ready := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write([]byte("ready\nwarning: without n3\n"))
	}))
	defer ready.Close()
	for _, format := range []string{"table", "json"} {
		got := cli{}.mustRun(t, "health", "--settled", "--http-addr", ready.Listener.Addr().String(), "-o", format)
		if !strings.Contains(got, "warning: without n3") {
			t.Errorf("%s: %q", format, got)
		}
	}
}

func TestHealthAddress(t *testing.T) {
	ready := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write([]byte("ready\n"))
	}))
	defer ready.Close()
	_, port, err := net.SplitHostPort(ready.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	c := cli{environ: []string{"STARLING_HTTP_ADDR=:" + port}}
	if got := c.mustRun(t, "health"); got != "ready\n" {
		t.Errorf("%q", got)
	}
}
