//go:build unix

package proctest

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/starling-db/starling/client"
)

var (
	leafBaselineFlag = flag.String("leaf-baseline", "", "the binary with which BenchmarkLargeLeaves compares, such as release 0.6")
	leafSubjectFlag  = flag.String("leaf-subject", "", "the binary that BenchmarkLargeLeaves measures; by default, it is built")
)

const numLargeLeaves = 8

// BenchmarkLargeLeaves measures the price of the leaf log. It compares the server CPU time per item of two
// binaries, as the medians of five interleaved rounds.
func BenchmarkLargeLeaves(b *testing.B) {
	if *leafBaselineFlag == "" {
		b.Skip("needs -leaf-baseline")
	}
	var clusters [2]*Cluster
	for i, binary := range []string{*leafBaselineFlag, *leafSubjectFlag} {
		c := New(b, Options{Nodes: 3, Name: fmt.Sprint("leaves", i), Binary: binary,
			Args: []string{"--repair-interval", "0", "--scrub-rate", "0"}})
		if _, _, err := c.Client().CreateBucket(b.Context(), client.Bucket{Name: "wide", Conflict: client.ConflictLWW}); err != nil {
			b.Fatal(err)
		}
		loadLargeLeaves(b, c, 5)
		clusters[i] = c
	}
	compare := func(name string, cost func(*testing.B, *Cluster) float64) {
		b.Run(name, func(b *testing.B) {
			compareIndexCosts(b, func() float64 { return cost(b, clusters[0]) }, func() float64 { return cost(b, clusters[1]) })
		})
	}
	compare("load", func(b *testing.B, c *Cluster) float64 { return loadLargeLeaves(b, c, 12) })
	compare("put", func(b *testing.B, c *Cluster) float64 {
		cl, value := c.Client(), make([]byte, 1<<10)
		_, _ = rand.NewChaCha8([32]byte{}).Read(value)
		return serverMicrosPerCall(b, c, func(ctx context.Context, key string, value []byte) error {
			_, err := cl.Put(ctx, "wide", client.NewKey(fmt.Sprint(rand.N(numLargeLeaves)), key), value)
			return err
		}, value)
	})
}

// loadLargeLeaves adds batches of 1,000 items of 16 bytes to each leaf, and returns the servers' CPU time per
// item in microseconds.
func loadLargeLeaves(b *testing.B, c *Cluster, batchesPerLeaf int) float64 {
	cl, items, run := c.Client(), make([]client.PutItem, 1000), rand.Uint32()
	before := c.sumMetrics("process_cpu_seconds_total")
	for batch := range batchesPerLeaf * numLargeLeaves {
		for i := range items {
			sortKey := fmt.Sprintf("%08x%04d%04d", run, batch, i)
			items[i] = client.PutItem{Key: client.NewKey(fmt.Sprint(batch%numLargeLeaves), sortKey), Value: []byte(sortKey)}
		}
		for _, o := range cl.BatchPut(b.Context(), "wide", items, client.W(client.All)) {
			if o.Err != nil {
				b.Fatal(o.Err)
			}
		}
	}
	return (c.sumMetrics("process_cpu_seconds_total") - before) * 1e6 / float64(batchesPerLeaf*numLargeLeaves*len(items))
}
