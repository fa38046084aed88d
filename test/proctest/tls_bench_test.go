//go:build unix

package proctest

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/starling-db/starling/test/probe"
)

// BenchmarkTLS compares server CPU time per operation with and without TLS and authorization. It
// reports the medians of five interleaved runs.
func BenchmarkTLS(b *testing.B) {
	plain, secured := New(b, Options{Nodes: 3, Name: "plain"}), New(b, Options{Nodes: 3, Name: "guarded"})
	certs := secured.makeCerts("init", "--cluster", secured.Name)
	secured.Terminate(WaitTimeout, secured.AllIndexes()...)
	for _, n := range secured.Servers {
		n.Args = append(n.Args, "--certs", certs)
	}
	secured.Restart(secured.AllIndexes()...)
	addrs := strings.Join(probe.ClientAddrs(secured.Servers), ",")
	if out, err := secured.runCLI("health", "--addr", addrs,
		"--cert-dir", certs, "--wait", WaitTimeout.String()); err != nil {
		b.Fatalf("the cluster with TLS is not ready: %v: %s", err, out)
	}
	user := secured.makeCerts("client", "app", "--dir", certs)
	if out, err := secured.runCLI("user", "grant", "app", "read", "write", "manage",
		"--bucket", "*", "--cert-dir", certs); err != nil {
		b.Fatalf("%v: %s", err, out)
	}
	if out, err := secured.runCLI("user", "grant", "app", "view", "--cert-dir", certs); err != nil {
		b.Fatalf("%v: %s", err, out)
	}
	costs := map[*Cluster][]float64{}
	for run := range 5 {
		for _, c := range []*Cluster{plain, secured} {
			args := []string{"bench", "-o", "json", "--duration", "15s", "--warmup", "3s", "--items", "20000"}
			if run > 0 {
				args = append(args, "--skip-load")
			}
			if c == secured {
				args = append(args, "--cert-dir", user)
			}
			out, err := c.runCLI(args...)
			var report struct {
				CPU *float64 `json:"server_cpu_seconds_per_million"`
			}
			if at := strings.IndexByte(out, '{'); err != nil || at < 0 || json.Unmarshal([]byte(out[at:]), &report) != nil || report.CPU == nil {
				b.Fatalf("starling %s: %v: %s", strings.Join(args, " "), err, out)
			}
			costs[c] = append(costs[c], *report.CPU)
		}
	}
	b.Logf("µs of CPU an operation: without %.0f, with %.0f", costs[plain], costs[secured])
	b.ReportMetric(median(costs[plain]), "µs/plain-op")
	b.ReportMetric(median(costs[secured]), "µs/TLS-op")
	b.ReportMetric(median(costs[secured])/median(costs[plain]), "ratio")
	b.ReportMetric(0, "ns/op")
}
