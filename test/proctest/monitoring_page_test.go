//go:build unix

package proctest

import (
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/test/long"
)

const monitoringPage = "docs/operate/monitoring.md"

// monitoringExamples returns the first submatch of each match of pattern in the monitoring page.
func monitoringExamples(t *testing.T, pattern string) (examples []string) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("../..", monitoringPage))
	must(t, err)
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(string(text), -1) {
		examples = append(examples, m[1])
	}
	if len(examples) == 0 {
		t.Fatalf("%s has no match for %s", monitoringPage, pattern)
	}
	return examples
}

// TestMonitoringPage runs the commands and the Prometheus configuration of the monitoring page
// against a cluster with TLS and one without. Only the addresses are replaced.
func TestMonitoringPage(t *testing.T) {
	long.Test(t)
	configs := monitoringExamples(t, "(?ms)^```yaml\n(.*?)^```$")
	if len(configs) != 2 {
		t.Fatalf("want a scrape job and its TLS settings, got %q", configs)
	}
	inline := strings.Join(monitoringExamples(t, "`(starling [^`]+)`"), "\n")
	t.Run("plaintext", func(t *testing.T) {
		c, dir := New(t, Options{Nodes: 3}), t.TempDir()
		c.runScript(dir, strings.ReplaceAll(inline, "NODE", c.Node(1).Client))
		c.scrapeWithPrometheus(dir, configs[0])
	})
	t.Run("TLS", func(t *testing.T) {
		c, dir := newUnstarted(t, Options{Nodes: 3}), t.TempDir()
		certs := c.makeCerts("init", "--cluster", c.Name)
		script := "export STARLING_CERT_DIR=" + certs + "\ncp " + certs + "/ca.crt .\n"
		for _, n := range c.Servers {
			n.Args = append(n.Args, "--certs", certs)
			script += "starling health --wait 1m --http-addr " + n.HTTP + "\n"
		}
		c.Restart(c.AllIndexes()...)
		script += "starling bucket create carts\n" + strings.Join(shellBlocks(t, monitoringPage), "")
		c.runScript(dir, script+strings.ReplaceAll(inline, "NODE", c.Node(1).Client))
		c.scrapeWithPrometheus(dir, configs[0]+configs[1])
	})
}

// runScript runs a shell script in dir, with the starling command connected to the first node.
func (c *Cluster) runScript(dir, script string) {
	c.t.Helper()
	cmd := exec.CommandContext(c.t.Context(), "bash", "-e", "-c", `starling() { "$0" "$@"; }; `+script, c.Binary)
	cmd.Dir, cmd.Env = dir, append(spawn.ServerEnviron(), "HOME="+dir, "STARLING_ADDR="+c.Node(0).Client)
	if out, err := cmd.CombinedOutput(); err != nil {
		c.t.Fatalf("%s\n%v: %s", script, err, out)
	}
}

// scrapeWithPrometheus starts Prometheus in dir, and waits until it has loaded the alert rules and
// has scraped every node.
func (c *Cluster) scrapeWithPrometheus(dir, config string) {
	c.t.Helper()
	binary, err := exec.LookPath("prometheus")
	if err != nil {
		c.t.Skip("prometheus is not in PATH")
	}
	targets := regexp.MustCompile(`"[\d.]+:7403"`).FindAllString(config, -1)
	if len(targets) != c.Size() {
		c.t.Fatalf("got the targets %q, want %d", targets, c.Size())
	}
	for i, target := range targets {
		config = strings.Replace(config, target, `"`+c.Node(i).HTTP+`"`, 1)
	}
	rules, err := os.ReadFile("../../deploy/monitoring/alerts.yaml")
	must(c.t, err)
	must(c.t, os.WriteFile(filepath.Join(dir, "alerts.yaml"), rules, 0o600))
	path := filepath.Join(dir, "prometheus.yml")
	must(c.t, os.WriteFile(path, []byte("global: {scrape_interval: 1s}\n"+config), 0o600))
	addrs, err := spawn.FreeAddrs(1)
	must(c.t, err)
	prometheus := &spawn.Process{Name: "prometheus", Binary: binary, LogFile: filepath.Join(dir, "log"), Args: []string{
		"--config.file", path, "--storage.tsdb.path", filepath.Join(dir, "data"), "--web.listen-address", addrs[0],
	}}
	must(c.t, prometheus.Start())
	defer prometheus.Kill()
	get := func(path string) string {
		resp, err := http.Get("http://" + addrs[0] + "/api/v1/" + path)
		if err != nil {
			return err.Error()
		}
		defer resp.Body.Close()
		body, _ := io.ReadAll(resp.Body) // a partial body fails the comparison
		return string(body)
	}
	c.Within(WaitTimeout, "Prometheus scrapes all nodes", func() bool {
		return strings.Count(get("query?query=starling_ready"), `"job":"starling"`) == c.Size() &&
			strings.Contains(get("rules"), "StarlingNodeDown")
	}, prometheus.ReadLog, func() string { return get("targets") })
}
