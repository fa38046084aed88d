//go:build unix

package proctest

import (
	"flag"
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/long"
)

var rangeItemsFlag = flag.Int("range-items", 20_000, "items per partition key in the tests of range deletes")

// fillPartition writes items of 100 bytes.
func fillPartition(t testing.TB, db *client.Client, partition string) {
	var items []client.PutItem
	value := make([]byte, 100)
	for i := range *rangeItemsFlag {
		items = append(items, client.PutItem{Key: client.NewKey(partition, fmt.Sprintf("%08d", i)), Value: value})
	}
	for batch := range slices.Chunk(items, 2000) {
		for _, o := range db.BatchPut(t.Context(), "default", batch, client.W(client.All)) {
			if o.Err != nil {
				t.Fatal(o.Err)
			}
		}
	}
}

func TestDeleteRangeSurvivesKilledCoordinator(t *testing.T) {
	long.Test(t)
	c := New(t, Options{Nodes: 3})
	db := c.Client(client.DefaultCallTimeout(WaitTimeout))
	fillPartition(t, db, "ann")
	location, err := db.Locate(t.Context(), "default", []byte("ann"))
	must(t, err)
	coordinator := slices.IndexFunc(c.Servers, func(n *Node) bool { return n.Name == location.Preference[0].Name })
	var kill sync.Once
	var killed sync.WaitGroup
	logMemory := func(items int64) {
		t.Logf("after %d deletes, the nodes use %.0f MB", items, c.sumMetrics("process_resident_memory_bytes")/1e6)
	}
	logMemory(0)
	deleted, err := db.DeleteRange(t.Context(), "default", []byte("ann"), client.RangeDelete{
		Progress: func(d client.Deleted) error {
			if d.Items >= int64(*rangeItemsFlag/2) {
				kill.Do(func() {
					logMemory(d.Items)
					killed.Go(func() { c.Kill9(coordinator) })
				})
			}
			return nil
		},
	})
	killed.Wait()
	must(t, err)
	c.Restart(coordinator)
	c.WaitReady()
	logMemory(deleted.Items)
	if left, err := db.Count(t.Context(), "default", []byte("ann"), client.Range{}, client.R(client.All)); left != 0 || err != nil {
		t.Errorf("%d items remain: %v", left, err)
	}
}

// BenchmarkDeleteRange compares the CPU time of three servers for a range delete with that for a query
// plus BatchDelete. It reports the medians of interleaved runs.
func BenchmarkDeleteRange(b *testing.B) {
	c := New(b, Options{Nodes: 3})
	db := c.Client(client.DefaultCallTimeout(WaitTimeout))
	var costs [2][]float64
	for run, method := range []int{0, 1, 1, 0, 0, 1} {
		partition := fmt.Sprint(run)
		fillPartition(b, db, partition)
		before := c.sumMetrics("process_cpu_seconds_total")
		if method == 0 {
			queryAndDelete(b, db, partition)
		} else if _, err := db.DeleteRange(b.Context(), "default", []byte(partition), client.RangeDelete{}); err != nil {
			b.Fatal(err)
		}
		seconds := c.sumMetrics("process_cpu_seconds_total") - before
		costs[method] = append(costs[method], seconds*1e6/float64(*rangeItemsFlag))
	}
	b.Logf("µs per item: query and BatchDelete %.1f, DeleteRange %.1f", costs[0], costs[1])
	b.ReportMetric(median(costs[1])/median(costs[0]), "ratio")
	b.ReportMetric(0, "ns/op")
}

func queryAndDelete(b *testing.B, db *client.Client, partition string) {
	for page, err := range db.Query(b.Context(), "default", []byte(partition), client.Range{}) {
		if err != nil {
			b.Fatal(err)
		}
		var keys []client.Key
		for _, item := range page.Items {
			keys = append(keys, item.Key)
		}
		for _, o := range db.BatchDelete(b.Context(), "default", keys) {
			if o.Err != nil {
				b.Fatal(o.Err)
			}
		}
	}
}
