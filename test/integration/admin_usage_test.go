package integration

import (
	"crypto/rand"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// One partition key holds most of a bucket. Every node reports the bucket's exact size and bases the
// restore time on it, also while an owner of that key is down and a fallback stores copies.
func TestSizeOfUnevenBucket(t *testing.T) {
	long.Test(t)
	withArchive := newArchiveConfigurer(t)
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 5, Configure: withArchive})
		db := c.Client()
		must(t, db.SetArchiving(t.Context(), true))
		c.createBucket(&pb.Bucket{Name: "uneven", RtoMs: 1000})
		var want client.Bucket
		put := func(at int, partition, sort string, size int) {
			// A restore's estimate samples by compressed size, so the large values must stay the larger ones.
			value := make([]byte, size)
			_, _ = rand.Read(value[:size/4])
			c.put(at, &pb.PutRequest{Bucket: "uneven", Key: key(partition, sort), Value: value})
			want.Items++
			want.Bytes += int64(len(partition) + len(sort) + size)
		}
		check := func(nodes []int) {
			t.Helper()
			time.Sleep(time.Second) // for the last replica
			for _, i := range nodes {
				got, err := c.ClientAt(i).ListBuckets(t.Context(), client.OnlyBucket("uneven"), client.WithUsage())
				if err != nil || got[0].Items != want.Items || got[0].Bytes != want.Bytes {
					t.Errorf("%s: got %+v, %v; want %d items of %d bytes", c.Name(i), got, err, want.Items, want.Bytes)
				}
			}
		}
		for i := range 30 {
			put(0, fmt.Sprint("small", i), "", 100)
		}
		for i := range 8 {
			put(0, "large", fmt.Sprint(i), 4<<20)
		}
		check(indexesBelow(5))

		// The drill restored half as much as the bucket holds.
		owners, others := c.Owners("uneven", []byte("large"))
		drill := &client.RestoreDrill{Bucket: "uneven", Took: time.Minute, Bytes: 16 << 20}
		must(t, db.RecordDrill(t.Context(), client.Drill{Began: time.Now(), Restore: drill}))
		time.Sleep(time.Minute)
		for _, i := range []int{owners[0], others[0]} {
			archive, err := c.Admin(i).DescribeArchive(t.Context(), &pb.DescribeArchiveRequest{})
			must(t, err)
			if got := archive.GetWishes()[0].GetRestoreMs() / 1000; got != 120 {
				t.Errorf("%s estimates a restore time of %d s, want 120 s", c.Name(i), got)
			}
		}
		plan, err := db.RestoreBucket(t.Context(), client.RestoreRequest{Bucket: "uneven", To: "copy"})
		if err != nil || plan.NodeBytes < 32<<20 || plan.NodeBytes > 40<<20 {
			t.Errorf("a restore of 32 MiB in one partition: %+v, %v", plan, err)
		}

		c.crashAndWaitDead(owners[0])
		put(owners[1], "large", "hinted", 4<<20)
		check(append(others, owners[1:]...))
	})
}

// While a disk fills, its node predicts when it will be full and names the growing bucket. The history
// survives restarts.
func TestNodePredictsFullDisk(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		const reserve, step = 1 << 20, 100_000
		c := newCluster(t, testcluster.Options{Nodes: 1, Configure: func(_ int, cfg *config.Config) {
			cfg.DiskReserve, cfg.RepairInterval = reserve, 0
		}})
		c.createBucket(&pb.Bucket{Name: "events", N: 1})
		c.put(0, &pb.PutRequest{Key: key("large, but constant", ""), Value: make([]byte, 1<<20)})
		free := uint64(reserve + 40*step)
		c.SetDiskFree(0, free)
		restartAfter := func(downtime time.Duration) {
			c.Stop(0)
			time.Sleep(downtime)
			c.Start(0)
			c.WaitReady()
			time.Sleep(6 * time.Second) // for the first sample
		}
		restartAfter(0)
		forecast := func() *client.DiskForecast {
			status, err := c.ClientAt(0).Status(t.Context())
			must(t, err)
			return status.Nodes[0].Troubles.DiskForecast
		}
		if f := forecast(); f != nil {
			t.Errorf("before any growth: %+v", f)
		}
		for i := range 5 {
			c.put(0, &pb.PutRequest{Bucket: "events", Key: key(fmt.Sprint(i), ""), Value: make([]byte, step)})
			free -= step
			c.SetDiskFree(0, free)
			restartAfter(30 * time.Minute)
		}
		restartAfter(0)
		f := forecast()
		if f == nil || f.FullIn.Truncate(time.Hour) != 17*time.Hour || len(f.Buckets) != 1 || f.Buckets[0].Bucket != "events" {
			t.Errorf("got %+v", f)
		}
		if want := `starling_bucket_bytes{bucket="events"} 500005`; !strings.Contains(c.fetchMetrics(0), want) {
			t.Errorf("the metrics lack %s", want)
		}
		c.SetDiskFree(0, 4<<30)
		c.Eventually("the warning ends", func() bool { return forecast() == nil })
	})
}
