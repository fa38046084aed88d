//go:build unix

package proctest

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/tools/spawn"
)

// nginxMainConfig runs nginx as one process that writes only to its own directory.
const nginxMainConfig = `daemon off; master_process off; pid pid; error_log stderr; events {}
http {
	access_log off;
	client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;
	%s
}`

// caddyGlobalOptions keep Caddy on loopback, and from asking anyone for certificates.
const caddyGlobalOptions = "{\n admin off\n auto_https off\n default_bind 127.0.0.1\n}\n"

// RunProxy runs "nginx", "haproxy" or "caddy" until the test ends, and waits until it accepts connections at
// listen. For nginx, config is the content of the http block.
func RunProxy(t testing.TB, program, config, listen string) *spawn.Process {
	t.Helper()
	dir := t.TempDir()
	path := filepath.Join(dir, "config")
	p := &spawn.Process{Name: program, Binary: "/usr/sbin/" + program, LogFile: filepath.Join(dir, "log")}
	switch program {
	case "nginx":
		config = fmt.Sprintf(nginxMainConfig, config)
		p.Args = []string{"-p", dir, "-e", "stderr", "-c", path}
	case "haproxy":
		p.Args = []string{"-db", "-n", "200", "-f", path}
	case "caddy":
		config = caddyGlobalOptions + config
		p.Binary, p.Args = "/usr/bin/caddy", []string{"run", "--adapter", "caddyfile", "--config", path}
		p.Env = []string{"XDG_CONFIG_HOME=" + dir, "XDG_DATA_HOME=" + dir}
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
			t.Logf("log tail of %s:\n%s", program, p.Tail(20))
		}
	})
	awaitListener(t, p, listen)
	return p
}

func awaitListener(t testing.TB, p *spawn.Process, listen string) {
	t.Helper()
	for deadline := time.After(WaitTimeout); ; {
		conn, err := net.Dial("tcp", listen)
		if err == nil {
			_ = conn.Close()
			return
		}
		select {
		case <-p.Exited():
			t.Fatalf("%s has exited", p.Name)
		case <-deadline:
			t.Fatalf("%s accepts no connections: %v", p.Name, err)
		case <-time.After(20 * time.Millisecond):
		}
	}
}
