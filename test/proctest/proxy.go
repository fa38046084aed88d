//go:build unix

package proctest

import (
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/starling-db/starling/internal/tools/spawn"
)

// StartProxy runs "nginx" or "haproxy" with its configuration from deploy/proxies in front of three API
// addresses, and returns its URL.
func (c *Cluster) StartProxy(name string, nodes []string) string {
	file := map[string]string{"nginx": "nginx.conf", "haproxy": "haproxy.cfg"}[name]
	url, _ := c.startProxy(name, file, nodes)
	return url
}

// StartTCPBalancer is like StartProxy for HAProxy in TCP mode. It also returns the process, whose log
// reports the health checks.
func (c *Cluster) StartTCPBalancer(nodes []string) (url string, _ *spawn.Process) {
	return c.startProxy("haproxy", "haproxy-tcp.cfg", nodes)
}

func (c *Cluster) startProxy(name, file string, nodes []string) (string, *spawn.Process) {
	t := c.t
	listen, err := spawn.FreeAddrs(1)
	if err != nil {
		t.Fatal(err)
	}
	p := RunProxy(t, name, shippedProxyConfig(t, file, listen[0], nodes), listen[0])
	url := "http://" + listen[0]
	c.Within(WaitTimeout, name+" answers", func() bool { return answersOK(url) })
	return url, p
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
