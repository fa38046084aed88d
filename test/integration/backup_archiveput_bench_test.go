package integration

import (
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// BenchmarkArchivedPut writes 1 KiB items to three nodes with archiving enabled. Its CPU profile
// shows the cost of archiving; see docs/reference/benchmarks.md.
func BenchmarkArchivedPut(b *testing.B) {
	configure := newArchiveConfigurer(b)
	c := &cluster{testcluster.New(b, testcluster.Options{Nodes: 3, RealDisk: true,
		IgnoreUnrelatedGoroutines: true, Configure: func(i int, c *config.Config) {
			configure(i, c)
			c.ArchiveInterval = config.Default().ArchiveInterval
			c.CacheBytes, c.MemTableBytes, c.ItemCacheBytes = config.Default().CacheBytes, config.Default().MemTableBytes, config.Default().ItemCacheBytes
		}}), b}
	c.setArchiving(true)
	c.createBucket(&pb.Bucket{Name: "carts", N: 3})
	c.waitArchived(0) // the first full backup has also finished
	var next atomic.Int64
	b.SetParallelism(32)
	b.ResetTimer()
	b.RunParallel(func(p *testing.PB) {
		random := rand.NewChaCha8([32]byte{byte(next.Add(1))})
		for p.Next() {
			n := next.Add(1)
			value := make([]byte, 1024)
			_, _ = random.Read(value[:len(value)*2/3]) // the rest compresses away
			_, err := c.KV(int(n%3)).Put(b.Context(), &pb.PutRequest{Bucket: "carts", Key: key(fmt.Sprintf("user:%08d", n), ""), Value: value})
			if err != nil {
				b.Error(err)
				return
			}
		}
	})
	c.waitArchived(0)
}
