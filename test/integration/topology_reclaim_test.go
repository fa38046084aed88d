package integration

import (
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/long"
)

// Ten minutes after three nodes become four, each old node has given back at least 15% of its disk space,
// although backups hold snapshots, a client writes and a node crashes.
func TestFormerOwnersFreeDiskSpace(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		archive := newArchiveConfigurer(t)
		c := newCluster(t, testcluster.Options{Nodes: 3, SpareNodes: 1, Configure: func(i int, cfg *config.Config) {
			archive(i, cfg)
			cfg.Partitions, cfg.MemTableBytes, cfg.ScrubRate, cfg.RepairInterval = 16, 1<<20, 0, time.Minute
		}})
		c.setArchiving(true)
		bucket, random := c.lookUpBucket(0, "default").GetId(), rand.NewChaCha8([32]byte{})
		now, err := hooks(c.Node(0)).NextHLC()
		must(t, err)
		items := make([]storage.MergeRequest, 8000)
		for i := range items {
			partition, value := []byte(numberedName("p", i)), make([]byte, 1<<10)
			_, _ = random.Read(value)
			state, _ := causal.Mint(causal.Siblings, causal.State{}, 1, now, causal.Write{Value: value})
			k := storage.Key{Bucket: bucket, Token: uint64(ring.TokenOf(bucket, partition)), Partition: partition}
			items[i] = storage.MergeRequest{Key: k, State: state, Group: 3}
		}
		for batch := range slices.Chunk(items, 100) {
			for i := range 3 {
				must(t, errors.Join(c.Node(i).Store().Merge(t.Context(), batch)...))
			}
		}
		c.Start(3)
		time.Sleep(5 * time.Second) // the others see the node
		size := func(i int) uint64 { return c.Node(i).Store().Metrics().LiveBytes }
		before := []uint64{size(0), size(1), size(2)}

		epoch := c.beginRingChanges(0, c.ringChange(pb.RingChange_KIND_ADD, 3))
		c.waitRebalanced(0, epoch+1)
		start := time.Now()
		c.EventuallyWithin(5*time.Minute, "a node has dropped its ranges", func() bool {
			usage, err := c.Node(2).Store().Usage(bucket)
			return err == nil && usage.Items < int64(len(items))*80/100
		})
		c.Crash(2)
		c.Start(2)
		for i := range before {
			for size(i) > before[i]*85/100 && time.Since(start) < 10*time.Minute {
				_, err := c.KV(0).Put(t.Context(),
					&pb.PutRequest{Bucket: "default", Key: key("new", time.Since(start).String()), Value: []byte("v")})
				must(t, err)
				time.Sleep(time.Second)
			}
			t.Logf("after %v, node %d has %d of %d bytes", time.Since(start), i, size(i), before[i])
			if size(i) > before[i]*85/100 {
				t.Error("want at most 85%")
			}
		}
	})
}
