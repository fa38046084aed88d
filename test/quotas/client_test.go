package quotas

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/lease"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// inBackground calls work in a loop on each of several goroutines, until stop is called.
func inBackground(goroutines int, work func(goroutine int)) (stop func()) {
	var stopped atomic.Bool
	var wg sync.WaitGroup
	for i := range goroutines {
		wg.Go(func() {
			for !stopped.Load() {
				work(i)
				time.Sleep(50 * time.Millisecond)
			}
		})
	}
	return func() {
		stopped.Store(true)
		wg.Wait()
	}
}

func TestConcurrentDeletesLeaveClientUsable(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) { testConcurrentDeletes(t, nodes) })
	}
}

func testConcurrentDeletes(t *testing.T, nodes int) {
	testcluster.Test(t, func(t *testing.T) {
		c, ctx := startSecureClusterWith(t, testcluster.Options{Nodes: nodes}, func(*config.Config) {}), t.Context()
		c.limitApp(client.UserQuotaChange{RequestsPerSecond: 20})
		var numHeld atomic.Int64 // attempts that the client's concurrency limit takes for a sign of overload
		countHeld := func(_ context.Context, a client.TracedAttempt) {
			if a.Took > 100*time.Millisecond {
				numHeld.Add(1)
			}
		}
		app := c.Client(client.WithTLS(c.tlsFor("app")), client.Trace(client.Tracer{Attempt: countHeld}))
		defer inBackground(1, func(int) {
			wantOK(t, "a put", errOf(app.Put(ctx, "default", key(time.Now()), nil, client.Timeout(time.Second))))
			time.Sleep(time.Second)
		})()
		var serial atomic.Int64
		wantNear(t, "deletes per second", steadyRate(48, func(int) int {
			wantOK(t, "a delete", errOf(app.Delete(ctx, "default", key(serial.Add(1)))))
			return 1
		}), 20)
		// Until the client sees its first rejection, each node may hold one delete.
		if got := numHeld.Load(); got > int64(nodes) {
			t.Errorf("the nodes held %d attempts, want at most %d", got, nodes)
		}
	})
}

func TestBulkDeletesComplete(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, ctx := startSecureCluster(t), t.Context()
		wantItems := func(when string, want int) {
			t.Helper()
			got := 0
			for page, err := range c.admin.Query(ctx, "default", []byte("wide"), client.Range{}) {
				got += len(must(page, err).Items)
			}
			if got != want {
				t.Errorf("%s: %d items, want %d", when, got, want)
			}
		}
		c.fill("default", 500, nil)
		wantItems("before the range deletes", 500)
		c.limitApp(client.UserQuotaChange{RequestsPerSecond: 10})
		app := c.Client(client.WithTLS(c.tlsFor("app")))
		workers.ParallelFor(10, func(i int) {
			digit := client.RangeDelete{Prefix: fmt.Append(nil, i)}
			wantOK(t, "a range delete", errOf(app.DeleteRange(ctx, "default", []byte("wide"), digit)))
		})
		wantItems("after the range deletes", 0)
		c.fill("default", 500, nil)
		wantItems("before the batch", 500)
		var keys []client.Key
		for i := range 3000 { // one node receives them all
			keys = append(keys, client.NewKey("wide", fmt.Sprint(i)))
		}
		for i, outcome := range app.BatchDelete(ctx, "default", keys) {
			if outcome.Err != nil {
				t.Fatalf("key %d of a batch: %v", i, outcome.Err)
			}
		}
		wantItems("after the batch", 0)
	})
}

func TestOverdueDeletesAreBounded(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := startSecureCluster(t)
		c.limitApp(client.UserQuotaChange{RequestsPerSecond: 10})
		// A batch for a missing bucket is charged like any other, but is cheap for the test.
		app, batch := c.kv("app", 0), &pb.BatchDeleteRequest{Bucket: "missing"}
		for range 100 {
			batch.Items = append(batch.Items, &pb.BatchDeleteItem{Key: &pb.ItemKey{PartitionKey: []byte("k")}})
		}
		wantNear(t, "items per second", steadyRate(60, func(int) int {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			if status.Code(errOf(app.BatchDelete(ctx, batch))) == codes.ResourceExhausted {
				return 0
			}
			return len(batch.Items)
		}), 250)
	})
}

func TestQueriesPassWaitingDeletes(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, ctx := startSecureCluster(t), t.Context()
		c.limitApp(client.UserQuotaChange{RequestsPerSecond: 5})
		app := c.kv("app", 0)
		defer inBackground(20, func(i int) {
			wantOK(t, "a delete", errOf(app.Delete(ctx, &pb.DeleteRequest{Key: &pb.ItemKey{PartitionKey: []byte{byte(i)}}})))
		})()
		time.Sleep(time.Second)
		brief, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		wantOK(t, "a query", errOf(app.Query(brief, &pb.QueryRequest{PartitionKey: []byte("k")})))
	})
}

// Nodes recognize leases by the form of their requests, so this test also guards that form.
func TestLeasesPassExhaustedAllowances(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, ctx, in := startSecureCluster(t), t.Context(), lease.Bucket("locks")
		create(t, c.admin, client.Bucket{Name: "locks", Conflict: client.ConflictLinearizable})
		c.limitApp(client.UserQuotaChange{BytesPerSecond: 30_000})
		app := c.Client(client.WithTLS(c.tlsFor("app")))
		held := must(lease.Acquire(ctx, app, "held", in))
		for node := range c.Size() {
			kv, large := c.kv("app", node), &pb.ItemKey{PartitionKey: fmt.Append(nil, node)}
			must(kv.Put(ctx, &pb.PutRequest{Key: large, Value: make([]byte, 900_000)}))
			readsFirst := &pb.WriteOptions{R: &pb.Consistency{Kind: &pb.Consistency_Level{Level: pb.Level_LEVEL_QUORUM}}}
			must(kv.Delete(ctx, &pb.DeleteRequest{Key: large, Options: readsFirst}))
		}
		ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		taken := must(lease.Take(ctx, app, "job", in, lease.Label(strings.Repeat("<", 1024))))
		wantOK(t, "renewing", errOf(lease.Renew(ctx, app, "job", taken.Token, in, lease.Label(""))))
		wantOK(t, "releasing", lease.Release(ctx, app, "job", taken.Token, in))
		wantOK(t, "releasing a held lease", held.Release())
		if _, err := lease.Renew(ctx, app, "job", taken.Token, in); !errors.Is(err, lease.ErrLost) {
			t.Errorf("renewing a released lease: got %v, want ErrLost", err)
		}
		for what, err := range map[string]error{
			"get": errOf(app.Get(ctx, "locks", key("k"))), "delete": errOf(app.Delete(ctx, "locks", key("k"))),
		} {
			if !errors.Is(err, client.ErrRateQuota) {
				t.Errorf("an ordinary %s: got %v, want ErrRateQuota", what, err)
			}
		}
	})
}

func TestPriorityLeavesNoDebt(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, k := startSecureCluster(t), &pb.ItemKey{PartitionKey: []byte("k")}
		create(t, c.admin, client.Bucket{Name: lease.DefaultBucket, Conflict: client.ConflictLinearizable})
		c.limitApp(client.UserQuotaChange{RequestsPerSecond: 10})
		app := []pb.KVClient{c.kv("app", 0), c.kv("app", 1), c.kv("app", 2)}
		stop := inBackground(len(app), func(i int) {
			_, _ = app[i].Get(t.Context(), &pb.GetRequest{Bucket: lease.DefaultBucket, Key: k}) // most exceed the quota
		})
		time.Sleep(40 * time.Second)
		stop()
		time.Sleep(15 * time.Second)
		wantOK(t, "a get", errOf(app[0].Get(t.Context(), &pb.GetRequest{Key: k})))
	})
}
