package integration

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/replica"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage"
)

const numLeafItems = 100

// leafCluster has three nodes whose item caches are off, and items that share one Merkle leaf.
type leafCluster struct {
	*cluster
	keys []*pb.ItemKey
	// readers has a function for each kind of quorum read, which returns the values of each item.
	readers map[string]func(keys []*pb.ItemKey) [][]string
}

func newLeafCluster(t *testing.T, itemCacheBytes config.Bytes) *leafCluster {
	c := &leafCluster{cluster: newCluster(t, testcluster.Options{Nodes: 3, Configure: func(_ int, cfg *config.Config) {
		cfg.RepairInterval, cfg.ScrubRate, cfg.ItemCacheBytes = 0, 0, itemCacheBytes
	}})}
	for i := range numLeafItems {
		c.keys = append(c.keys, key("p", fmt.Sprint(i)))
		c.put(0, &pb.PutRequest{Key: c.keys[i], Value: c.keys[i].SortKey, Options: &pb.WriteOptions{W: levelAll}})
	}
	c.Eventually("the leaves are verified", func() bool {
		return !slices.ContainsFunc(c.runningNodes(), func(i int) bool { return c.Node(i).Store().MerkleTrees().NeedsRecount() })
	})
	cl := c.Client()
	c.waitClientCoordinatedRead(cl, "default", client.NewKey("p", "0"))
	c.readers = map[string]func([]*pb.ItemKey) [][]string{
		"coordinated": c.readCoordinated,
		"batch":       c.readInBatch,
		"direct":      func(keys []*pb.ItemKey) [][]string { return c.readDirectly(cl, keys) },
	}
	return c
}

func (c *leafCluster) readCoordinated(keys []*pb.ItemKey) (values [][]string) {
	for _, k := range keys {
		values = append(values, valuesOf(c.get(0, &pb.GetRequest{Key: k}).GetVersions()))
	}
	return values
}

func (c *leafCluster) readInBatch(keys []*pb.ItemKey) (values [][]string) {
	resp, err := c.KV(0).BatchGet(c.t.Context(), &pb.BatchGetRequest{Keys: keys})
	must(c.t, err)
	for _, r := range resp.GetResults() {
		values = append(values, valuesOf(r.GetOk().GetVersions()))
	}
	return values
}

func (c *leafCluster) readDirectly(cl *client.Client, keys []*pb.ItemKey) (values [][]string) {
	for _, k := range keys {
		item, err := cl.Get(c.t.Context(), "default", client.Key{Partition: k.PartitionKey, Sort: k.SortKey})
		must(c.t, err)
		var versions []string
		for _, v := range item.Versions {
			versions = append(versions, string(v.Value))
		}
		values = append(values, versions)
	}
	return values
}

// recordsPerRead checks the result of reading all items, and returns the records that the nodes loaded.
func (c *leafCluster) recordsPerRead(reader string) float64 {
	c.t.Helper()
	const metric = "storage_records_examined_total"
	before := c.metricSum(metric)
	for i, values := range c.readers[reader](c.keys) {
		if !slices.Equal(values, []string{string(c.keys[i].SortKey)}) {
			c.t.Errorf("%s read of item %d: %q", reader, i, values)
		}
	}
	return (c.metricSum(metric) - before) / numLeafItems
}

func (c *leafCluster) storageKey(k *pb.ItemKey) storage.Key {
	return replica.StorageKey(causal.ItemKey{Bucket: hooks(c.Node(0)).BucketID("default"), Partition: k.PartitionKey, Sort: k.SortKey})
}

// makeLeavesDiffer removes another neighbor of the items from each replica.
func (c *leafCluster) makeLeavesDiffer() {
	for i := range c.Size() {
		neighbor := key("p", fmt.Sprint("neighbor ", i))
		c.put(0, &pb.PutRequest{Key: neighbor, Value: []byte("v"), Options: &pb.WriteOptions{W: levelAll}})
		must(c.t, c.Node(i).Store().FaultInjector().InjectLoss(c.t.Context(), c.storageKey(neighbor), false))
	}
}

const noItemCache = 0

func TestQuorumReadLoadsItemOnce(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newLeafCluster(t, noItemCache)
		for reader := range c.readers {
			if n := c.recordsPerRead(reader); n < 1 || n > 1.1 {
				t.Errorf("a %s read loaded %.2f records, want 1 to 1.1", reader, n)
			}
		}
	})
}

func TestLeafHashesAreSuspendedWhileLeavesDiffer(t *testing.T) {
	for _, reader := range []string{"coordinated", "batch", "direct"} {
		t.Run(reader, func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) {
				c := newLeafCluster(t, noItemCache)
				c.makeLeavesDiffer()
				const passes = 5
				for range passes {
					if n := c.recordsPerRead(reader); n < 2 || n > 2.1 {
						t.Errorf("a read loaded %.2f records, want 2 to 2.1", n)
					}
				}
				n := c.metricSum("leaf_hash_mismatches_total")
				if reader != "direct" && (n == 0 || n > numLeafItems) {
					t.Errorf("%v of %d reads needed a second round", n, passes*numLeafItems)
				}
				if strings.Contains(c.fetchMetrics(0), "starling_read_repairs_total{") {
					t.Error("equal items were repaired")
				}
			})
		})
	}
}

// A replica has lost an item without a change to its leaf, whose hash therefore still equals the others'.
func TestLeafHashDoesNotConfirmLostItem(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newLeafCluster(t, noItemCache)
		next := 0
		for reader, read := range c.readers {
			for node := range c.Size() {
				k := c.keys[next]
				next++
				must(t, c.Node(node).Store().FaultInjector().InjectLoss(t.Context(), c.storageKey(k), true))
				if got := read([]*pb.ItemKey{k}); len(got[0]) != 1 {
					t.Errorf("after a loss on %s, a %s read returned %q", c.Name(node), reader, got)
				}
				time.Sleep(time.Second) // lets the read repair end
				for i := range c.Size() {
					_, err := c.Node(i).Store().MerkleTrees().Recount(t.Context(), storage.LeafRange{WholeStore: true},
						func(int) error { return nil })
					must(t, err)
				}
				c.checkValues(0, "default", k, string(k.SortKey))
			}
		}
	})
}

// Once an item is cached, its reads compare cached digests, whatever happens to its neighbors.
func TestHotItemsDoNotDependOnLeaves(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newLeafCluster(t, 64<<20)
		c.stopAll()
		c.startAndWaitReady(0, 1, 2)
		c.keys = c.keys[:5]
		for range 20 {
			c.readCoordinated(c.keys)
		}
		// Either of the two other owners may be asked for a digest.
		matches, mismatches := c.metricSum("leaf_hash_matches_total"), c.metricSum("leaf_hash_mismatches_total")
		if matches != 10 || mismatches < 5 || mismatches > 10 {
			t.Errorf("%v matches and %v second rounds, want two and one for each of 5 items", matches, mismatches)
		}
	})
}

func TestLinearizableReadsUseNoLeafHashes(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newLeafCluster(t, noItemCache)
		c.createLinearizableBucket("line")
		for bucket, want := range map[string]bool{"default": true, "line": false} {
			k := key("k", "")
			c.put(0, &pb.PutRequest{Bucket: bucket, Key: k, Value: []byte("v")})
			time.Sleep(time.Second)
			req := c.localReadRequest(0, bucket, k)
			req.DigestOnly, req.WantsLeafHash = true, true
			if reply, _ := c.localRead(0, req); len(reply.GetLeafHash()) > 0 != want || len(reply.GetDigest()) > 0 == want {
				t.Errorf("bucket %s: %v", bucket, reply)
			}
		}
	})
}
