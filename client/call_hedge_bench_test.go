package client_test

import (
	"context"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/memcluster"
)

// BenchmarkHedging runs one caller against three nodes that delay 2% of gets by 40 ms. Run it with
// -benchtime 3000x. The "extra" metric is the share of gets that were hedged.
func BenchmarkHedging(b *testing.B) {
	cluster := memcluster.Start(b, 3)
	for _, share := range []float64{0, client.DefaultHedgeShare} {
		b.Run("share="+strconv.FormatFloat(share, 'g', -1, 64), func(b *testing.B) {
			cluster.Intercept(nil)
			c, err := client.Open(b.Context(), cluster.Addrs(), client.DialWith(cluster.Dial), client.HedgeShare(share))
			if err != nil {
				b.Fatal(err)
			}
			defer c.Close()
			read := func() time.Duration {
				begun := time.Now()
				if _, err := c.Get(b.Context(), bucket, client.NewKey("k", "")); err != nil {
					b.Fatal(err)
				}
				return time.Since(begun)
			}
			for range 200 {
				read() // warm up the latency estimates
			}
			cluster.Intercept(func(ctx context.Context, method string, _ any) error {
				if method == "Get" && rand.IntN(50) == 0 {
					select {
					case <-ctx.Done():
					case <-time.After(40 * time.Millisecond):
					}
				}
				return nil
			})
			asked := 0
			for _, n := range callCounts(cluster.Nodes, "Get") {
				asked -= n
			}
			times := make([]time.Duration, b.N)
			b.ResetTimer()
			for i := range times {
				times[i] = read()
			}
			b.StopTimer()
			for _, n := range callCounts(cluster.Nodes, "Get") {
				asked += n
			}
			slices.Sort(times)
			at := func(percent int) float64 { return float64(times[(len(times)-1)*percent/100].Microseconds()) / 1000 }
			b.ReportMetric(at(50), "p50-ms")
			b.ReportMetric(at(99), "p99-ms")
			b.ReportMetric(100*float64(asked-b.N)/float64(b.N), "extra-%")
		})
	}
}
