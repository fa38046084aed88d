//go:build unix

package proctest

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/test/long"
)

// TestRollingRestartBehindProxies restarts every node while clients that never retry use the
// configurations in deploy/proxies. Both proxies share one cluster, to save time.
func TestRollingRestartBehindProxies(t *testing.T) {
	long.Test(t)
	proxies := []string{"nginx", "haproxy"}
	for _, name := range proxies {
		if _, err := exec.LookPath("/usr/sbin/" + name); err != nil {
			t.Skipf("Debian's %s is not installed", name)
		}
	}
	c, addrs := startWithChangeFeed(t)
	starting := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	defer starting.Close()
	var loads []*proxyLoad
	for _, name := range proxies {
		load := &proxyLoad{t: t, bucket: name, proxy: startProxy(c, name, addrs)}
		load.setUp()
		// A real node can start too fast for a request to find it unready.
		degraded := startProxy(c, name, []string{starting.Listener.Addr().String(), addrs[1], addrs[2]})
		load.incrementThrough(degraded)
		for range c.Size() {
			load.do("POST", degraded+"/v1/buckets/default/batch/put", `{"items":[{"partition_key":"k","value":"v"}]}`, nil)
		}
		load.start(c)
		loads = append(loads, load)
	}
	for i := range c.Size() {
		c.Terminate(WaitTimeout, i)
		for _, load := range loads {
			load.awaitProgress(c)
		}
		c.Restart(i)
		c.WaitReady()
		c.Within(WaitTimeout, "the node has its data", func() bool {
			return answersOK("http://" + c.Node(i).HTTP + "/readyz?settled")
		})
	}
	for _, load := range loads {
		load.stopWriters()
	}
	for _, load := range loads {
		load.check(c)
	}
}

func startWithChangeFeed(t *testing.T) (_ *Cluster, apiAddrs []string) {
	binary, err := Binary()
	if err != nil {
		t.Fatal(err)
	}
	archive := t.TempDir()
	key := filepath.Join(t.TempDir(), "key")
	if out, err := exec.Command(binary, "backup", "init", archive, "--key", key).CombinedOutput(); err != nil {
		t.Fatalf("backup init: %v: %s", err, out)
	}
	c, apiAddrs := StartWithAPI(t, Options{Nodes: 3, Args: []string{
		"--archive", archive, "--archive-key", key, "--api-shutdown-delay", "3s",
	}})
	c.WaitReady()
	if err := c.Client().SetArchiving(t.Context(), true); err != nil {
		t.Fatal(err)
	}
	return c, apiAddrs
}

// nginxMainConfig runs nginx as one process that writes only to its own directory.
const nginxMainConfig = `daemon off; master_process off; pid pid; error_log stderr; events {}
http {
	access_log off;
	client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;
	%s
}`

// startProxy runs nginx or haproxy in front of three nodes, and returns its URL.
func startProxy(c *Cluster, name string, nodes []string) string {
	t := c.t
	listen, err := spawn.FreeAddrs(1)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	path := filepath.Join(dir, "config")
	p := &spawn.Process{Name: name, Binary: "/usr/sbin/" + name, LogFile: filepath.Join(dir, "log")}
	var config string
	if name == "nginx" {
		config = fmt.Sprintf(nginxMainConfig, shippedProxyConfig(t, "nginx.conf", listen[0], nodes))
		p.Args = []string{"-p", dir, "-e", "stderr", "-c", path}
	} else {
		config = shippedProxyConfig(t, "haproxy.cfg", listen[0], nodes)
		p.Args = []string{"-db", "-n", "200", "-f", path}
	}
	if err := os.WriteFile(path, []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := p.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		p.Kill()
		if t.Failed() {
			t.Logf("log tail of %s:\n%s", name, p.Tail(20))
		}
	})
	url := "http://" + listen[0]
	c.Within(WaitTimeout, name+" answers", func() bool { return answersOK(url) })
	return url
}

// shippedProxyConfig returns a file of deploy/proxies with only its addresses changed.
func shippedProxyConfig(t testing.TB, file, listen string, nodes []string) string {
	text, err := os.ReadFile("../../deploy/proxies/" + file)
	if err != nil {
		t.Fatal(err)
	}
	config := string(text)
	for example, actual := range map[string]string{
		"127.0.0.1:8080":     listen,
		"node1.example:7404": nodes[0], "node2.example:7404": nodes[1], "node3.example:7404": nodes[2],
	} {
		if strings.Count(config, example) != 1 {
			t.Fatalf("%s must contain %s once", file, example)
		}
		config = strings.Replace(config, example, actual, 1)
	}
	return config
}

func answersOK(url string) bool {
	response, err := http.Get(url)
	if err != nil {
		return false
	}
	defer response.Body.Close()
	return response.StatusCode == http.StatusOK
}
