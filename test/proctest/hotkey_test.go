//go:build unix

package proctest

import (
	"flag"
	"fmt"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
)

var overwrites = flag.Int("overwrites", 1_000_000, "number of writes of BenchmarkHotKey, at least 100,000")

// BenchmarkHotKey overwrites one key on three nodes. One node is down for the middle half of the
// writes, and the other two are killed and restarted alternately throughout. It reports the final size of
// the context, and the cost of the last 10,000 writes relative to that of writes 10,000 to 20,000.
func BenchmarkHotKey(b *testing.B) {
	const window, restarts = 10_000, 20
	total := *overwrites
	c := New(b, Options{Nodes: 3})
	cl, key := c.Client(), client.NewKey("hot", "")
	cost := func() (cpu, log float64) {
		return c.sumMetrics("process_cpu_seconds_total"), c.sumMetrics("starling_storage_wal_written_bytes_total")
	}
	written := 0
	writeUntil := func(n int) {
		for ; written < n; written++ {
			c.Within(time.Minute, "a write", func() bool {
				_, err := cl.Set(b.Context(), "default", key, fmt.Appendf(nil, "%010d", written), client.WithDurability(client.DurabilityMemory))
				return err == nil
			})
		}
	}
	measure := func() (cpu, log float64) {
		cpuBefore, logBefore := cost()
		writeUntil(written + window)
		cpu, log = cost()
		return cpu - cpuBefore, log - logBefore
	}

	writeUntil(window)
	firstCPU, firstLog := measure()
	for i := 1; i < restarts; i++ {
		writeUntil(i * total / restarts)
		switch {
		case i == restarts/4:
			c.Kill9(2)
		case i == 3*restarts/4:
			c.Restart(2)
			c.WaitReady()
		case written < total-2*window:
			c.Kill9(i % 2)
			c.Restart(i % 2)
		}
	}
	c.WaitReady()
	writeUntil(total - window)
	lastCPU, lastLog := measure()

	got, err := cl.Get(b.Context(), "default", key, client.R(client.All))
	must(b, err)
	if value, err := got.Value(); err != nil || string(value) != fmt.Sprintf("%010d", total-1) {
		b.Errorf("the item is %q, %v; want the last value", value, err)
	}
	size := len(got.Context.Bytes())
	if size > 4<<10 || lastLog > 1.2*firstLog {
		b.Errorf("the context has %d bytes, and the log grows %.2f times as fast as at first", size, lastLog/firstLog)
	}
	b.ReportMetric(float64(size), "context-bytes")
	b.ReportMetric(lastCPU/firstCPU, "cpu-ratio")
	b.ReportMetric(lastLog/firstLog, "log-ratio")
	b.ReportMetric(lastCPU/window*1e6, "cpu-µs/write")
	b.ReportMetric(lastLog/window, "log-bytes/write")
}
