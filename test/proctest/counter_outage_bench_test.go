//go:build unix

package proctest

import (
	"flag"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/starling-db/starling/client"
)

var outageIncrements = flag.Int("increments", 20_000, "number of increments, and of puts, in BenchmarkCounterOutage")

// BenchmarkCounterOutage compares HTTP increments of one counter with HTTP puts of small items in an
// lww bucket, while one of three nodes is down. The callers use both other nodes. It reports the
// medians of interleaved runs, and fails if any request fails or the final count is wrong.
func BenchmarkCounterOutage(b *testing.B) {
	c, addrs := StartWithAPI(b, Options{Nodes: 3})
	c.WaitReady()
	cl := c.Client()
	for _, policy := range []client.Conflict{client.ConflictCounter, client.ConflictLWW} {
		if _, _, err := cl.CreateBucket(b.Context(), client.Bucket{Name: policy.String(), Conflict: policy}); err != nil {
			b.Fatal(err)
		}
	}
	c.Kill9(2)
	perRun := *outageIncrements / apiBenchRuns
	var puts, increments []float64
	for range apiBenchRuns {
		puts = append(puts, httpWriteRate(b, addrs[:2], perRun, http.MethodPut, "1", func(i int64) string {
			return fmt.Sprint("lww/items/k", i%(apiBenchCallers*apiBenchKeys))
		}))
		increments = append(increments, httpWriteRate(b, addrs[:2], perRun, http.MethodPost, "", func(int64) string {
			return "counter/counters/hot"
		}))
	}
	c.Restart(2)
	c.WaitReady()
	count, err := cl.Counter("counter", client.NewKey("hot", "")).Value(b.Context(), client.Strict())
	if want := int64(perRun * apiBenchRuns); err != nil || count != want {
		b.Fatalf("the counter is %d (%v), want %d", count, err, want)
	}
	b.Logf("counted %d; per second: puts %.0f, increments %.0f", count, puts, increments)
	b.ReportMetric(median(puts), "puts/s")
	b.ReportMetric(median(increments), "increments/s")
	b.ReportMetric(median(increments)/median(puts), "ratio")
	b.ReportMetric(0, "ns/op")
}

// httpWriteRate sends count requests to paths below /v1/buckets/, and returns the number per second.
func httpWriteRate(b *testing.B, addrs []string, count int, method, body string, path func(int64) string) float64 {
	transport := &http.Transport{MaxIdleConnsPerHost: apiBenchCallers}
	defer transport.CloseIdleConnections()
	send := func(url string) error {
		req, err := http.NewRequestWithContext(b.Context(), method, url, strings.NewReader(body))
		if err != nil {
			return err
		}
		resp, err := transport.RoundTrip(req)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		reply, err := io.ReadAll(resp.Body)
		if resp.StatusCode != http.StatusOK {
			return fmt.Errorf("%s %s: %s", method, url, reply)
		}
		return err
	}
	var next atomic.Int64
	var callers errgroup.Group
	start := time.Now()
	for caller := range apiBenchCallers {
		callers.Go(func() (err error) {
			for i := next.Add(1); i <= int64(count) && err == nil; i = next.Add(1) {
				err = send("http://" + addrs[caller%len(addrs)] + "/v1/buckets/" + path(i) + "?timeout=1m")
			}
			return err
		})
	}
	if err := callers.Wait(); err != nil {
		b.Fatal(err)
	}
	return float64(count) / time.Since(start).Seconds()
}
