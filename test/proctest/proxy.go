//go:build unix

package proctest

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/starling-db/starling/internal/tools/spawn"
)

// nginxMainConfig runs nginx as one process that writes only to its own directory.
const nginxMainConfig = `daemon off; master_process off; pid pid; error_log stderr; events {}
http {
	access_log off;
	client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;
	%s
}`

// StartProxy runs "nginx" or "haproxy" with its configuration from deploy/proxies in front of three API
// addresses, and returns its URL.
func (c *Cluster) StartProxy(name string, nodes []string) string {
	url, _ := c.startProxy(name, "haproxy.cfg", nodes)
	return url
}

// StartTCPBalancer is like StartProxy for HAProxy in TCP mode. It also returns the process, whose log
// reports the health checks.
func (c *Cluster) StartTCPBalancer(nodes []string) (url string, _ *spawn.Process) {
	return c.startProxy("haproxy", "haproxy-tcp.cfg", nodes)
}

func (c *Cluster) startProxy(name, haproxyFile string, nodes []string) (string, *spawn.Process) {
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
		config = shippedProxyConfig(t, haproxyFile, listen[0], nodes)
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
