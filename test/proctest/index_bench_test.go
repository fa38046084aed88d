//go:build unix

package proctest

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
)

var indexItems = flag.Int("index-items", 1_000_000, "items in the larger bucket of BenchmarkIndexLookup")

// BenchmarkIndexPut compares the server CPU time of 1 KiB puts without and with one index. Every put
// changes the indexed field.
func BenchmarkIndexPut(b *testing.B) {
	c := New(b, Options{Nodes: 3})
	cl, padding := loadIndexed(b, c, "indexed", 0), strings.Repeat("x", 980)
	put := func(bucket string) func() float64 {
		return func() float64 {
			return serverMicrosPerCall(b, c, func(ctx context.Context, key string, _ []byte) error {
				value := fmt.Appendf(nil, `{"id":"%d","text":"%s"}`, rand.Int(), padding)
				_, err := cl.Put(ctx, bucket, client.NewKey(key, ""), value)
				return err
			}, nil)
		}
	}
	if _, _, err := cl.CreateBucket(b.Context(), client.Bucket{Name: "plain", Conflict: client.ConflictLWW}); err != nil {
		b.Fatal(err)
	}
	compareIndexCosts(b, put("plain"), put("indexed"))
}

// BenchmarkIndexLookup compares lookup latency in two buckets, the second with ten times the items.
func BenchmarkIndexLookup(b *testing.B) {
	c := New(b, Options{Nodes: 3})
	now := func() float64 { return float64(time.Now().UnixMicro()) }
	compareIndexCosts(b, lookupCost(b, c, *indexItems/10, now), lookupCost(b, c, *indexItems, now))
}

// BenchmarkIndexFanOut compares the server CPU time of a lookup on three and on nine nodes.
func BenchmarkIndexFanOut(b *testing.B) {
	cost := func(nodes int) func() float64 {
		c := New(b, Options{Nodes: nodes, Name: fmt.Sprint("index", nodes)})
		return lookupCost(b, c, 1000, func() float64 { return 1e6 * c.sumMetrics("process_cpu_seconds_total") })
	}
	compareIndexCosts(b, cost(3), cost(9))
}

func loadIndexed(b *testing.B, c *Cluster, bucket string, n int) *client.Client {
	ctx, cl := b.Context(), c.Client()
	_, _, bucketErr := cl.CreateBucket(ctx, client.Bucket{Name: bucket, Conflict: client.ConflictLWW})
	_, err := cl.Indexes(bucket).Create(ctx, "id", []client.IndexField{{Pointer: "/id"}})
	if err := errors.Join(bucketErr, err, cl.Indexes(bucket).Wait(ctx, "id", nil)); err != nil {
		b.Fatal(err)
	}
	for first := 0; first < n; first += 1000 {
		items := make([]client.PutItem, min(1000, n-first))
		for i := range items {
			items[i].Key, items[i].Value = client.NewKey(fmt.Sprint(first+i), ""), fmt.Appendf(nil, `{"id":"%d"}`, first+i)
		}
		for _, o := range cl.BatchPut(ctx, bucket, items) {
			if o.Err != nil {
				b.Fatal(o.Err)
			}
		}
	}
	return cl
}

func lookupCost(b *testing.B, c *Cluster, items int, micros func() float64) func() float64 {
	bucket, lookups := fmt.Sprint(items), min(1000, *indexItems)
	x := loadIndexed(b, c, bucket, items).Indexes(bucket)
	return func() float64 {
		start := micros()
		for range lookups {
			for page, err := range x.Query(b.Context(), "id", client.IndexRange{Equal: []string{fmt.Sprint(rand.N(items))}}) {
				if len(page.Items) != 1 {
					b.Fatalf("got %d items: %v", len(page.Items), err)
				}
			}
		}
		return (micros() - start) / float64(lookups)
	}
}

func compareIndexCosts(b *testing.B, baseline, subject func() float64) {
	var baselines, subjects []float64
	for range 5 {
		baselines, subjects = append(baselines, baseline()), append(subjects, subject())
	}
	b.ReportMetric(median(baselines), "µs/baseline")
	b.ReportMetric(median(subjects), "µs/subject")
	b.ReportMetric(median(subjects)/median(baselines), "ratio")
	b.ReportMetric(0, "ns/op")
}
