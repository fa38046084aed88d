//go:build unix

package proctest

import (
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"testing"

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
		load := &proxyLoad{t: t, bucket: name, proxy: c.StartProxy(name, addrs)}
		load.setUp()
		// A real node can start too fast for a request to find it unready.
		degraded := c.StartProxy(name, []string{starting.Listener.Addr().String(), addrs[1], addrs[2]})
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
