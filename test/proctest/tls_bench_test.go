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
	plain, guarded := New(b, Options{Nodes: 3, Name: "plain"}), New(b, Options{Nodes: 3, Name: "guarded"})
	certs := guarded.makeCerts("init", "--cluster", guarded.Name)
	guarded.Terminate(WaitTimeout, guarded.All()...)
	for _, n := range guarded.Servers {
		n.Args = append(n.Args, "--certs", certs)
	}
	guarded.Restart(guarded.All()...)
	addrs := strings.Join(probe.ClientAddrs(guarded.Servers), ",")
	if out, err := guarded.starling("health", "--addr", addrs, "--cert-dir", certs, "--wait", WaitTimeout.String()); err != nil {
		b.Fatalf("the cluster with TLS is not ready: %v: %s", err, out)
	}
	user := guarded.makeCerts("client", "app", "--dir", certs)
	if out, err := guarded.starling("user", "grant", "app", "read", "write", "manage", "--bucket", "*", "--cert-dir", certs); err != nil {
		b.Fatalf("%v: %s", err, out)
	}
	if out, err := guarded.starling("user", "grant", "app", "view", "--cert-dir", certs); err != nil {
		b.Fatalf("%v: %s", err, out)
	}
	costs := map[*Cluster][]float64{}
	for turn := range 5 {
		for _, c := range []*Cluster{plain, guarded} {
			args := []string{"bench", "--json", "--duration", "15s", "--warmup", "3s", "--items", "20000"}
			if turn > 0 {
				args = append(args, "--skip-load")
			}
			if c == guarded {
				args = append(args, "--cert-dir", user)
			}
			out, err := c.starling(args...)
			var report struct {
				CPU *float64 `json:"server_cpu_seconds_per_million"`
			}
			if at := strings.IndexByte(out, '{'); err != nil || at < 0 || json.Unmarshal([]byte(out[at:]), &report) != nil || report.CPU == nil {
				b.Fatalf("starling %s: %v: %s", strings.Join(args, " "), err, out)
			}
			costs[c] = append(costs[c], *report.CPU)
		}
	}
	b.Logf("µs of CPU an operation: without %.0f, with %.0f", costs[plain], costs[guarded])
	b.ReportMetric(median(costs[plain]), "µs/plain-op")
	b.ReportMetric(median(costs[guarded]), "µs/TLS-op")
	b.ReportMetric(median(costs[guarded])/median(costs[plain]), "ratio")
	b.ReportMetric(0, "ns/op")
}
