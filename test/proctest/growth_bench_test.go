//go:build unix

package proctest

import (
	"encoding/json"
	"runtime"
	"strconv"
	"strings"
	"testing"

	"github.com/starling-db/starling/node/config"
)

// BenchmarkLoadGrowth compares the time to store 1,000,000 small items with the time to store
// 100,000. The two sizes alternate, and each run uses a new cluster.
func BenchmarkLoadGrowth(b *testing.B) {
	var few, many []float64
	for b.Loop() {
		few, many = append(few, secondsToLoad(b, 100_000)), append(many, secondsToLoad(b, 1_000_000))
	}
	b.Logf("seconds: 100,000 items %.1f, 1,000,000 items %.1f", few, many)
	b.ReportMetric(median(few), "s/100,000")
	b.ReportMetric(median(many), "s/1,000,000")
	b.ReportMetric(median(many)/median(few), "ratio")
	b.ReportMetric(0, "ns/op")
}

// secondsToLoad returns the time to store the given number of 16-byte items on three new nodes. The
// nodes have the default cache sizes, and share the CPUs evenly.
func secondsToLoad(b *testing.B, items int) float64 {
	const nodes = 3
	usual := config.Default()
	c := New(b, Options{
		Nodes: nodes, Args: []string{"--cache-bytes", usual.CacheBytes.String(), "--memtable-bytes", usual.MemTableBytes.String()},
		Env: []string{"GOMAXPROCS=" + strconv.Itoa(max(1, runtime.NumCPU()/nodes))},
	})
	defer c.Kill9(c.AllIndexes()...)
	out, err := c.runCLI("bench", "-o", "json", "--load-only", "--strict",
		"--value-bytes", "16", "--items", strconv.Itoa(items))
	var report struct {
		Load struct {
			Items   int     `json:"items"`
			Seconds float64 `json:"seconds"`
		} `json:"load"`
	}
	if at := strings.IndexByte(out, '{'); err != nil || at < 0 || json.Unmarshal([]byte(out[at:]), &report) != nil || report.Load.Items != items {
		b.Fatalf("starling bench did not store %d items: %v: %s", items, err, out)
	}
	return report.Load.Seconds
}
