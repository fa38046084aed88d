package quotas

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/lease"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// fill stores items under the partition key "wide".
func (c secureCluster) fill(bucket string, items int, value []byte, opts ...client.CallOption) (keys []client.Key) {
	var batch []client.PutItem
	for i := range items {
		keys = append(keys, client.NewKey("wide", fmt.Sprint(i)))
		batch = append(batch, client.PutItem{Key: keys[i], Value: value})
	}
	for _, outcome := range c.admin.BatchPut(c.t.Context(), bucket, batch, opts...) {
		must(0, outcome.Err)
	}
	return keys
}

// steadyRate calls work in a loop on each of several goroutines, and returns the sum of its results per
// second, after the nodes have divided the quota.
func steadyRate(goroutines int, work func(goroutine int) int) float64 {
	const warmUp, period = 10 * time.Second, 20 * time.Second
	var sum atomic.Int64
	start := time.Now()
	workers.ParallelFor(goroutines, func(i int) {
		for time.Since(start) < warmUp+period {
			n := work(i)
			if at := time.Since(start); at >= warmUp && at < warmUp+period {
				sum.Add(int64(n))
			}
			time.Sleep(50 * time.Millisecond) // fake time must advance even if nothing is throttled
		}
	})
	return float64(sum.Load()) / period.Seconds()
}

func TestCountsAreDelayed(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, ctx := startSecureCluster(t), t.Context()
		create(t, c.admin, client.Bucket{Name: "single", N: 1}) // two nodes must learn the cost from the owner
		c.fill("single", 100, make([]byte, 2000))
		c.limitApp(client.UserQuotaChange{BytesPerSecond: 100_000})
		app := []pb.KVClient{c.kv("app", 0), c.kv("app", 1), c.kv("app", 2)}
		got := steadyRate(6, func(i int) int {
			reply := must(app[i%3].Query(ctx, &pb.QueryRequest{Bucket: "single", PartitionKey: []byte("wide"), CountOnly: true}))
			must(app[i%3].Get(ctx, &pb.GetRequest{Key: &pb.ItemKey{PartitionKey: []byte("unaffected")}}))
			return int(reply.GetCount())
		})
		wantNear(t, "items counted per second", got, 50)
		if n := must(c.Client(client.WithTLS(c.tlsFor("app"))).Count(ctx, "single", []byte("wide"), client.Range{})); n != 100 {
			t.Errorf("counted %d items, want 100", n)
		}
	})
}

func TestForwardedTouchIsCharged(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := startSecureCluster(t)
		create(t, c.admin, client.Bucket{Name: "single", N: 1, Conflict: client.ConflictLinearizable})
		c.fill("single", 1, make([]byte, 10_000))
		c.limitApp(client.UserQuotaChange{BytesPerSecond: 50_000})
		app := []pb.KVClient{c.kv("app", 0), c.kv("app", 1), c.kv("app", 2)}
		got := steadyRate(3, func(i int) int {
			must(app[i].Touch(t.Context(), &pb.TouchRequest{
				Bucket: "single", Key: &pb.ItemKey{PartitionKey: []byte("wide"), SortKey: []byte("0")},
				Ttl: &pb.TimeToLive{Kind: &pb.TimeToLive_Ms{Ms: 1e6}},
			}))
			return 1
		})
		wantNear(t, "touches per second", got, 5)
	})
}

func TestDeletesAreDelayed(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, ctx := startSecureCluster(t), t.Context()
		keys := c.fill("default", 300, nil)
		c.limitApp(client.UserQuotaChange{RequestsPerSecond: 10})
		app := c.Client(client.WithTLS(c.tlsFor("app")))
		var serial atomic.Int64
		wantNear(t, "deletes per second", steadyRate(3, func(int) int {
			must(app.Delete(ctx, "default", key(serial.Add(1))))
			return 1
		}), 10)

		time.Sleep(30 * time.Second) // the other nodes give up their shares
		start := time.Now()
		deleted := must(app.DeleteRange(ctx, "default", []byte("wide"), client.RangeDelete{}))
		wantNear(t, "items per second of a range delete", float64(deleted.Items)/time.Since(start).Seconds(), 10)

		// Each batch costs three times the client's timeout.
		for range 3 {
			for _, outcome := range app.BatchDelete(ctx, "default", keys) {
				wantOK(t, "a large batch", outcome.Err)
			}
			wantOK(t, "a single delete", errOf(app.Delete(ctx, "default", keys[0], client.Timeout(time.Second))))
			wantOK(t, "a put", errOf(app.Put(ctx, "default", keys[0], nil, client.Timeout(time.Second))))
		}
	})
}

func TestLeaseSurvivesBulkWork(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, ctx := startSecureCluster(t), t.Context()
		for _, name := range []string{lease.DefaultBucket, "locks"} {
			create(t, c.admin, client.Bucket{Name: name, Conflict: client.ConflictLinearizable})
		}
		c.fill("default", 50, make([]byte, 10_000))
		c.limitApp(client.UserQuotaChange{BytesPerSecond: 10_000})
		app := c.Client(client.WithTLS(c.tlsFor("app")))
		held := must(lease.Acquire(ctx, app, "job", lease.Bucket("locks"), lease.TTL(5*time.Second)))
		taken := must(lease.Take(ctx, app, "job", lease.TTL(time.Minute)))

		scanCtx, cancel := context.WithCancel(ctx)
		var scans sync.WaitGroup
		defer scans.Wait()
		defer cancel()
		for node := range c.Size() {
			stream := must(c.kv("app", node).Scan(scanCtx, &pb.ScanRequest{}))
			scans.Go(func() {
				for errOf(stream.Recv()) == nil {
				}
			})
		}
		time.Sleep(20 * time.Second)
		if _, err := app.Get(ctx, "default", key("k"), client.Timeout(time.Second)); err == nil {
			t.Fatal("the scans have not used up the quota")
		}
		wantOK(t, "the held lease", context.Cause(held.Context()))
		wantOK(t, "renewing by token", errOf(lease.Renew(ctx, app, "job", taken.Token)))
		wantOK(t, "shortening the TTL", errOf(lease.Renew(ctx, app, "job", taken.Token, lease.TTL(10*time.Second))))
		wantOK(t, "releasing", held.Release())
	})
}

func TestLeasesShareTheQuota(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := startSecureCluster(t)
		create(t, c.admin, client.Bucket{Name: lease.DefaultBucket, Conflict: client.ConflictLinearizable})
		c.limitApp(client.UserQuotaChange{RequestsPerSecond: 10})
		app := []pb.KVClient{c.kv("app", 0), c.kv("app", 1), c.kv("app", 2)}
		// The last node sees no lease request.
		buckets := []string{lease.DefaultBucket, lease.DefaultBucket, "default", "default"}
		got := steadyRate(len(buckets), func(i int) int {
			if errOf(app[i%3].Get(t.Context(), &pb.GetRequest{Bucket: buckets[i], Key: &pb.ItemKey{PartitionKey: []byte("k")}})) != nil {
				return 0
			}
			return 1
		})
		wantNear(t, "requests per second", got, 10)
	})
}

func TestErasureObeysTheRateQuota(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, ctx := startSecureCluster(t), t.Context()
		c.fill("default", 400, nil)
		c.limitApp(client.UserQuotaChange{RequestsPerSecond: 10})
		must(0, c.admin.GrantRights(ctx, []client.Grant{{To: "app", Right: client.PermissionManage, Bucket: "default"}}))
		app := c.Client(client.WithTLS(c.tlsFor("app")))
		erasure := must(app.StartErasure(ctx, client.ErasureRequest{Bucket: "default", Partition: []byte("wide"), Apply: true}))
		countLeft := func() (n int) {
			for page, err := range c.admin.Scan(ctx, "default", client.ScanOptions{KeysOnly: true}) {
				wantOK(t, "a scan", err)
				n += len(page.Items)
			}
			return n
		}
		time.Sleep(10 * time.Second)
		before := countLeft()
		time.Sleep(20 * time.Second)
		wantNear(t, "erased items per second", float64(before-countLeft())/20, 10)
		if task := must(app.WaitErasure(ctx, erasure, nil)); task.State != client.TaskDone || countLeft() != 0 {
			t.Errorf("the erasure has not finished: %+v", task)
		}
	})
}
