//go:build unix

package proctest

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
)

// BenchmarkCounter compares increments of one counter with writes of one item. Each caller waits for
// a quorum write, so 100 callers can reach at most 100 times the put rate of a single caller.
func BenchmarkCounter(b *testing.B) {
	cl := startWithBuckets(b, client.ConflictCounter, client.ConflictLWW)
	key := client.NewKey("hot", "")
	put := func() (*client.Written, error) { return cl.Put(b.Context(), "lww", key, []byte("1")) }
	add := func() (*client.Written, error) { return cl.Counter("counter", key).Add(b.Context(), 1) }
	b.Run("100 callers", func(b *testing.B) { compareRates(b, 100, put, add) })
	b.Run("one caller", func(b *testing.B) { compareRates(b, 1, put, add) })
}

// BenchmarkLargeSet compares adds to a set of 1,000,000 elements with adds to empty sets.
func BenchmarkLargeSet(b *testing.B) {
	cl := startWithBuckets(b, client.ConflictMerge)
	random := func() string { return fmt.Sprintf("%016x", rand.Uint64()) }
	items := make([]client.PutItem, 1000)
	for range 1000 {
		for i := range items {
			items[i].Key = client.NewKey("large", random())
		}
		for _, o := range cl.BatchPut(b.Context(), "merge", items) {
			if o.Err != nil {
				b.Fatal(o.Err)
			}
		}
	}
	// For a fair comparison, the baseline also writes to one set at a time. It starts a new set
	// every 1,000 adds.
	var adds atomic.Int64
	compareRates(b, 100,
		func() (*client.Written, error) {
			return cl.Collection("merge", fmt.Sprint(adds.Add(1)/1000)).Add(b.Context(), random())
		},
		func() (*client.Written, error) { return cl.Collection("merge", "large").Add(b.Context(), random()) })
}

// startWithBuckets starts three nodes, and creates a bucket named after each policy.
func startWithBuckets(b *testing.B, policies ...client.Conflict) *client.Client {
	c := New(b, Options{Nodes: 3, Name: "types"})
	cl, err := client.Open(b.Context(), []string{c.Node(0).Client})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = cl.Close() }) // never fails
	for _, policy := range policies {
		if _, _, err := cl.CreateBucket(b.Context(), client.Bucket{Name: policy.String(), Conflict: policy}); err != nil {
			b.Fatal(err)
		}
	}
	return cl
}

// compareRates reports the median rates of two writes over five interleaved runs.
func compareRates(b *testing.B, numCallers int, baseline, subject func() (*client.Written, error)) {
	rate := func(write func() (*client.Written, error)) float64 {
		var done atomic.Int64
		var callers sync.WaitGroup
		start := time.Now()
		for range numCallers {
			callers.Go(func() {
				for ; time.Since(start) < 2*time.Second; done.Add(1) {
					if _, err := write(); err != nil {
						b.Error(err)
						return
					}
				}
			})
		}
		callers.Wait()
		return float64(done.Load()) / time.Since(start).Seconds()
	}
	var baselines, subjects []float64
	for range 5 {
		baselines, subjects = append(baselines, rate(baseline)), append(subjects, rate(subject))
	}
	b.Logf("writes per second: baseline %.0f, subject %.0f", baselines, subjects)
	b.ReportMetric(median(baselines), "baseline/s")
	b.ReportMetric(median(subjects), "subject/s")
	b.ReportMetric(median(subjects)/median(baselines), "ratio")
	b.ReportMetric(0, "ns/op")
}
