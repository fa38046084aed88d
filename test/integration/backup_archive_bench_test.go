package integration

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"syscall"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

var (
	restoreItems = flag.Int("restore-items", 200_000, "how many items BenchmarkRestore restores")
	restoreNodes = flag.Int("restore-nodes", 1, "on how many nodes: each has a copy, up to three")
)

// BenchmarkRestore restores a bucket into a new cluster. Its 1 KiB values compress by a third.
func BenchmarkRestore(b *testing.B) {
	items, copies := *restoreItems, min(*restoreNodes, 3)
	options := archiveAndStop(b, newArchiveConfigurer(b))
	c := &cluster{testcluster.New(b, options), b} // a new cluster, as after a total loss
	b.ResetTimer()
	before, began := processCPUTime(b), time.Now()
	for n := range b.N {
		c.restoreAndWait(0, &pb.RestoreBucketRequest{Bucket: "carts", To: fmt.Sprint("restored", n)})
	}
	bytes := float64(b.N) * float64(items*restoreItemSize)
	b.ReportMetric(bytes/1e6/time.Since(began).Seconds(), "MB/s")
	b.ReportMetric((processCPUTime(b)-before).Seconds()/(bytes/1e9)/float64(copies), "CPU-s/GB/copy")
}

const restoreItemSize = 1024

// archiveAndStop archives the bucket "carts" and stops the cluster. It returns the options for a new
// cluster with the same archive.
func archiveAndStop(b *testing.B, configure func(int, *config.Config)) testcluster.Options {
	const size = restoreItemSize
	items, copies := *restoreItems, min(*restoreNodes, 3)
	options := testcluster.Options{Nodes: *restoreNodes, RealDisk: true, IgnoreUnrelatedGoroutines: true,
		Configure: func(i int, c *config.Config) {
			configure(i, c)
			c.CacheBytes, c.MemTableBytes, c.ItemCacheBytes = config.Default().CacheBytes, config.Default().MemTableBytes, config.Default().ItemCacheBytes
		}}
	c := &cluster{testcluster.New(b, options), b}
	c.setArchiving(true)
	c.waitArchived(0)
	c.createBucket(&pb.Bucket{Name: "carts", N: uint32(copies), Durability: pb.Durability_DURABILITY_MEMORY})
	rng := rand.New(rand.NewPCG(1, 2))
	for i := 0; i < items; i += 500 {
		batch := &pb.BatchPutRequest{Bucket: "carts"}
		for j := range 500 {
			value := make([]byte, size)
			for k := range value[:size*2/3] {
				value[k] = byte(rng.Uint32())
			}
			batch.Items = append(batch.Items, &pb.BatchPutItem{Key: key(fmt.Sprintf("user:%08d", i+j), ""), Value: value})
		}
		_, err := c.KV(0).BatchPut(b.Context(), batch)
		must(b, err)
	}
	c.waitArchived(0)
	for i := range *restoreNodes {
		c.Stop(i)
	}
	return options
}

// processCPUTime returns the CPU time that this process has used.
func processCPUTime(b *testing.B) time.Duration {
	var u syscall.Rusage
	must(b, syscall.Getrusage(syscall.RUSAGE_SELF, &u))
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
