package integration

import (
	"errors"
	"fmt"
	"io"
	"iter"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// readOnceData is a bucket of JSON values of one size, which share a term of the index "kind".
type readOnceData struct {
	bucket            string
	items, valueBytes int
	onePartition      bool
}

func (d readOnceData) keys() (keys []client.Key) {
	for i := range d.items {
		if d.onePartition {
			keys = append(keys, client.NewKey("p", numberedName("s", i)))
		} else {
			keys = append(keys, client.NewKey(numberedName("p", i), ""))
		}
	}
	return keys
}

func (d readOnceData) load(t *testing.T, c *cluster) {
	c.createBucket(&pb.Bucket{Name: d.bucket})
	db := c.Client()
	fields := []client.IndexField{{Pointer: "/kind", Type: client.IndexString}}
	if _, err := db.Indexes(d.bucket).Create(t.Context(), "kind", fields); err != nil {
		t.Fatal(err)
	}
	if err := db.Indexes(d.bucket).Wait(t.Context(), "kind", nil); err != nil {
		t.Fatal(err)
	}
	value := fmt.Appendf(nil, `{"kind":"a","pad":%q}`, strings.Repeat("v", d.valueBytes))
	var items []client.PutItem
	for _, key := range d.keys() {
		items = append(items, client.PutItem{Key: key, Value: value})
	}
	for _, outcome := range db.BatchPut(t.Context(), d.bucket, items, client.W(client.All)) {
		if outcome.Err != nil {
			t.Fatal(outcome.Err)
		}
	}
}

// checkReadCost runs read, which returns the number of items that it got, and limits the loads per item. If
// maxRecords is not zero, it also limits the records examined per item, which include lookups of a size or
// a summary.
func (d readOnceData) checkReadCost(c *cluster, name string, maxLoads, maxRecords float64, read func() int) {
	c.t.Helper()
	const bytesMetric, recordsMetric = "storage_read_bytes_total", "storage_records_examined_total"
	bytesBefore, recordsBefore := c.metricSum(bytesMetric), c.metricSum(recordsMetric)
	if got := read(); got != d.items {
		c.t.Fatalf("%s of %s returned %d items, want %d", name, d.bucket, got, d.items)
	}
	loads := (c.metricSum(bytesMetric) - bytesBefore) / float64(d.items*d.valueBytes)
	records := (c.metricSum(recordsMetric) - recordsBefore) / float64(d.items)
	c.t.Logf("%s of %s: %.2f loads and %.2f records per item", name, d.bucket, loads, records)
	if loads < 1 || loads > maxLoads || maxRecords > 0 && records > maxRecords {
		c.t.Errorf("%s of %s: want 1 to %.2f loads and at most %.2f records", name, d.bucket, maxLoads, maxRecords)
	}
}

func countPageItems(t *testing.T, pages iter.Seq2[client.Page, error]) (n int) {
	for page, err := range pages {
		if err != nil {
			t.Fatal(err)
		}
		n += len(page.Items)
	}
	return n
}

// With R=2, a range read loads each item on two replicas, and any other read on one, however large the
// replies are.
func TestLargeRepliesAreReadOnce(t *testing.T) {
	long.Test(t)
	for name, limit := range map[string]config.Bytes{"no memory limit": 0, "memory limit": 1 << 30} {
		t.Run(name, func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) { testLargeRepliesAreReadOnce(t, limit) })
		})
	}
}

func testLargeRepliesAreReadOnce(t *testing.T, memoryLimit config.Bytes) {
	c := newCluster(t, testcluster.Options{Nodes: 4, MemoryLimit: memoryLimit, Configure: func(_ int, cfg *config.Config) {
		cfg.Partitions, cfg.RepairInterval, cfg.ScrubRate, cfg.ItemCacheBytes = 4, 0, 0, 0
		cfg.Hedge = config.Hedge{After: 100 * time.Millisecond}
	}})
	scanned := readOnceData{bucket: "scanned", items: 2400, valueBytes: 1 << 10}
	wide := readOnceData{bucket: "wide", items: 1200, valueBytes: 1 << 10, onePartition: true}
	medium := readOnceData{bucket: "medium", items: 10, valueBytes: 300 << 10}
	large := readOnceData{bucket: "large", items: 4, valueBytes: 1100 << 10}
	for _, d := range []readOnceData{scanned, wide, medium, large} {
		d.load(t, c)
	}
	// A restart flushes the memtables, whose values count as read even if only their size is needed.
	for i := range c.Size() {
		c.Stop(i)
		c.Start(i)
		c.WaitReady()
	}
	time.Sleep(5 * time.Second)
	ctx, db, two := t.Context(), c.Client(), client.R(2)

	wide.checkReadCost(c, "query", 2.5, 2.1, func() int {
		return countPageItems(t, db.Query(ctx, wide.bucket, []byte("p"), client.Range{}, two))
	})
	for _, d := range []readOnceData{medium, large} {
		d.checkReadCost(c, "scan", 2.05, 0, func() int {
			return countPageItems(t, db.Scan(ctx, d.bucket, client.ScanOptions{}, two))
		})
		reads := d.pointReads(t, c, db)
		reads["index query"]()    // the coordinator learns the size of the index's items
		for i := range c.Size() { // each owner learns that the bucket has large items
			req := &pb.BatchGetRequest{Bucket: d.bucket, Options: &pb.ReadOptions{R: levelOne}}
			for _, k := range d.keys() {
				req.Keys = append(req.Keys, key(string(k.Partition), ""))
			}
			if _, err := c.KV(i).BatchGet(ctx, req, grpc.MaxCallRecvMsgSize(8<<20)); err != nil {
				t.Fatal(err)
			}
		}
		for name, read := range reads {
			d.checkReadCost(c, name, 1.05, 0, read)
		}
	}
	// A page takes longer than this hedge delay, which must not cause a third read.
	c.Stop(0)
	c.Configure(0, func(cfg *config.Config) { cfg.Hedge = config.Hedge{After: time.Millisecond} })
	c.Start(0)
	c.WaitReady()
	time.Sleep(5 * time.Second)
	scan := func() int {
		stream, err := c.KV(0).Scan(ctx, &pb.ScanRequest{Bucket: scanned.bucket, Options: &pb.ReadOptions{R: consistencyReplicas(2)}})
		n := 0
		for err == nil {
			var page *pb.ScanResponse
			page, err = stream.Recv()
			n += len(page.GetItems())
		}
		if !errors.Is(err, io.EOF) {
			t.Fatal(err)
		}
		return n
	}
	scanned.checkReadCost(c, "scan", 2.5, 2.1, scan)
}

// pointReads returns functions that read all of d's items by key, and return their number.
func (d readOnceData) pointReads(t *testing.T, c *cluster, db *client.Client) map[string]func() int {
	ctx, two, keys := t.Context(), client.R(2), d.keys()
	options, indexes := &pb.ReadOptions{R: consistencyReplicas(2)}, pb.NewIndexesClient(c.Conn(0))
	countFound := func(result *client.Result, err error) int {
		if err != nil {
			t.Fatal(err)
		}
		return len(result.Versions)
	}
	return map[string]func() int{
		"client's get": func() (n int) {
			for _, key := range keys {
				n += countFound(db.Get(ctx, d.bucket, key, two))
			}
			return n
		},
		"coordinated get": func() (n int) {
			for _, k := range keys {
				_, fallbacks := c.Owners(d.bucket, k.Partition)
				n += len(c.get(fallbacks[0], &pb.GetRequest{
					Bucket: d.bucket, Key: key(string(k.Partition), ""), Options: options,
				}).GetVersions())
			}
			return n
		},
		"batch get": func() (n int) {
			for _, outcome := range db.BatchGet(ctx, d.bucket, keys, two) {
				n += countFound(outcome.Result, outcome.Err)
			}
			return n
		},
		"index query": func() (n int) {
			req := &pb.QueryIndexRequest{Bucket: d.bucket, Index: "kind", Equal: []string{"a"}, Options: options}
			for {
				page, err := indexes.QueryIndex(ctx, req)
				if err != nil {
					t.Fatal(err)
				}
				n += len(page.GetItems())
				if req.PageToken = page.GetNextPageToken(); len(req.PageToken) == 0 {
					return n
				}
			}
		},
	}
}
