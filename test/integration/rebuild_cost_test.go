package integration

import (
	"context"
	"errors"
	"fmt"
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

const (
	rebuiltBucket = "rebuilt"
	missedBucket  = "missed"
	rebuiltItems  = 3000
)

// A rebuild reads at most 2.5 records per item on all nodes together, and leaves the item cache alone.
// The cluster has backups and an index, and delivers hints meanwhile.
func TestRebuildCost(t *testing.T) {
	long.Test(t)
	for _, valueBytes := range []int{16, 1 << 10} {
		t.Run(fmt.Sprint(valueBytes, " bytes"), func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) { testRebuildCost(t, valueBytes) })
		})
	}
}

func testRebuildCost(t *testing.T, valueBytes int) {
	const victim, hinted = 2, 50
	archive := newArchiveConfigurer(t)
	c := newCluster(t, testcluster.Options{Nodes: 3, Configure: func(i int, cfg *config.Config) {
		archive(i, cfg)
		cfg.Partitions, cfg.RepairInterval, cfg.ScrubRate = 16, time.Hour, 0
	}})
	for _, bucket := range []string{rebuiltBucket, missedBucket} {
		c.createBucket(&pb.Bucket{Name: bucket, N: 3, Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LWW})
		_, err := pb.NewIndexesClient(c.Conn(0)).CreateIndex(t.Context(), &pb.CreateIndexRequest{
			Bucket: bucket, Index: "v",
			Fields: []*pb.IndexField{{Pointer: "/v", Type: pb.IndexFieldType_INDEX_FIELD_TYPE_NUMBER}},
		})
		must(t, err)
	}
	c.setArchiving(true)
	c.waitArchived(0)
	c.Stop(victim)
	rollBack := c.SnapshotDisk(victim)
	c.Start(victim)
	c.WaitReady()
	c.writeRebuiltItems(victim, rebuiltItems, valueBytes)
	time.Sleep(10 * time.Second) // the peers save the node's log position
	c.Stop(victim)
	rollBack()
	c.writeRebuiltItems(0, hinted, valueBytes)
	time.Sleep(5 * time.Second)

	before := c.recordsReadOnAllNodes()
	c.Start(victim)
	c.Eventually("the rebuild has finished", func() bool {
		all := c.Node(victim).Store().WatermarkStore().AllForPartitionBits(4)
		return c.haveSameItems(rebuiltBucket, 0, victim) &&
			!slices.ContainsFunc(all, func(w storage.Watermarks) bool { return w.Rebuilding })
	})
	c.checkRebuildCost("fetched", victim, before)

	// Now the node has missed the items of another bucket, without hints, and another node pushes them.
	time.Sleep(time.Minute) // the scheduled sessions after the restart are over
	c.storeMissedItems(0, valueBytes)
	before = c.recordsReadOnAllNodes()
	source, target := c.ID(0), c.ID(victim)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	result, err := c.Admin(0).Compare(ctx, &pb.CompareRequest{
		NodeId: source[:], WithId: target[:], BucketId: hooks(c.Node(0)).BucketID(missedBucket),
	})
	if err != nil || result.GetPushed() != rebuiltItems || !c.haveSameItems(missedBucket, 0, victim) {
		t.Fatalf("the repair ended with %v, error %v", result, err)
	}
	c.checkRebuildCost("pushed", victim, before)
}

func (c *cluster) writeRebuiltItems(at, n, valueBytes int) {
	var items []*pb.BatchPutItem
	for i := range n {
		items = append(items, &pb.BatchPutItem{Key: key(numberedName("item-", i), ""), Value: indexedValue(i, valueBytes)})
	}
	for batch := range slices.Chunk(items, 500) {
		_, err := c.KV(at).BatchPut(c.t.Context(), &pb.BatchPutRequest{Bucket: rebuiltBucket, Items: batch})
		must(c.t, err)
	}
}

// storeMissedItems stores new items on only one node.
func (c *cluster) storeMissedItems(at, valueBytes int) {
	bucket := hooks(c.Node(at)).BucketID(missedBucket)
	var merges []storage.MergeRequest
	for i := range rebuiltItems {
		hlc, err := hooks(c.Node(at)).NextHLC()
		must(c.t, err)
		partition := []byte(numberedName("missed-", i))
		merges = append(merges, storage.MergeRequest{
			Key:    storage.Key{Bucket: bucket, Token: uint64(ring.TokenOf(bucket, partition)), Partition: partition},
			Policy: causal.LastWriteWins, Group: 3,
			State: causal.State{Versions: []causal.Version{{Dot: causal.Dot{Actor: 1, HLC: hlc}, Value: indexedValue(i, valueBytes)}}},
		})
	}
	must(c.t, errors.Join(c.Node(at).Store().Merge(c.t.Context(), merges)...))
}

func indexedValue(i, size int) []byte { return fmt.Appendf(nil, `{"v":%*d}`, size-len(`{"v":}`), i) }

func (c *cluster) haveSameItems(bucket string, a, b int) bool {
	leaves := func(i int) []storage.Leaf {
		return c.Node(i).Store().MerkleTrees().Leaves(nil, []uint64{hooks(c.Node(a)).BucketID(bucket)}, 0, storage.LeafCount-1)
	}
	return slices.Equal(leaves(a), leaves(b))
}

// recordsReadOnAllNodes returns the records that the running nodes have read from Pebble or the item cache.
func (c *cluster) recordsReadOnAllNodes() (n int) {
	for _, i := range c.runningNodes() {
		m := c.Node(i).Store().Metrics()
		n += int(m.RecordsExamined) + int(m.ItemCacheHits)
	}
	return n
}

func (c *cluster) checkRebuildCost(how string, victim, readBefore int) {
	c.t.Helper()
	time.Sleep(10 * time.Second) // includes what the backup reads because of the rebuild
	perItem := float64(c.recordsReadOnAllNodes()-readBefore) / rebuiltItems
	cached := c.Node(victim).Store().Metrics().ItemCacheBytes
	c.t.Logf("%.2f records read per item %s", perItem, how)
	if perItem > 2.5 || cached > 10*rebuiltItems {
		c.t.Errorf("read %.2f records per item %s, want at most 2.5; the item cache has %d bytes", perItem, how, cached)
	}
}
