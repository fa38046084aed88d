package integration

import (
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

// A fallback has the watermarks of a partition that it once owned, but no longer its items. The only live
// owner has an old item and, like a new owner, no low watermark.
func TestSloppyReadIgnoresFallbackWatermarks(t *testing.T) {
	const written, purged, partitionBits = 1 << 20, 1 << 40, 4
	options := []client.CallOption{client.R(2), client.Sloppy()}
	for name, isFound := range map[string]func(*testing.T, *client.Client) bool{
		"get": func(t *testing.T, db *client.Client) bool {
			got, err := db.Get(t.Context(), "pair", client.NewKey("k", ""), options...)
			must(t, err)
			return got.Found()
		},
		"query": func(t *testing.T, db *client.Client) (found bool) {
			for page, err := range db.Query(t.Context(), "pair", []byte("k"), client.Range{}, options...) {
				must(t, err)
				found = found || len(page.Items) > 0
			}
			return found
		},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) {
				c := newCluster(t, testcluster.Options{Nodes: 3, Configure: func(_ int, cfg *config.Config) {
					cfg.Partitions, cfg.RepairInterval = 1<<partitionBits, 0
				}})
				c.createBucket(&pb.Bucket{Name: "pair", N: 2})
				k := replica.StorageKey(causal.ItemKey{Bucket: hooks(c.Node(0)).BucketID("pair"), Partition: []byte("k")})
				owners, fallbacks := c.Owners("pair", k.Partition)
				c.Stop(owners[1])
				time.Sleep(10 * time.Second)
				store := c.Node(owners[0]).Store()
				state := causal.State{Versions: []causal.Version{{Dot: causal.Dot{Actor: 1, HLC: written}, Value: []byte("v")}}}
				must(t, store.Merge(t.Context(), []storage.MergeRequest{{Key: k, State: state, Sync: true}})[0])
				must(t, c.Node(fallbacks[0]).Store().WatermarkStore().Set(t.Context(), partitionBits, []storage.Watermarks{{
					Group: 2, Partition: int(k.Token >> (64 - partitionBits)), LowWatermark: purged, GCThreshold: purged,
				}}))

				if !isFound(t, client.Through(c.Conn(owners[0]))) {
					t.Error("the read missed the item")
				}
				time.Sleep(time.Second)
				stored, err := store.Get(t.Context(), k)
				must(t, err)
				if len(stored.Versions) == 0 {
					t.Error("read repair removed the item from its owner")
				}
			})
		})
	}
}

// The state of a put that such a fallback coordinates must not remove an old sibling from the owner.
func TestFallbackPutCarriesNoWatermarks(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		const purged = 1 << 40
		c := newCluster(t, testcluster.Options{Nodes: 1})
		k := replica.StorageKey(causal.ItemKey{Bucket: hooks(c.Node(0)).BucketID("default"), Partition: []byte("k")})
		store := c.Node(0).Store()
		must(t, store.WatermarkStore().Set(t.Context(), 0, []storage.Watermarks{{Group: 2, LowWatermark: purged, GCThreshold: purged}}))
		_, err := hooks(c.Node(0)).NextHLC() // raises the clock's bound
		must(t, err)
		put, _, err := store.Put(t.Context(), storage.PutRequest{
			Key: k, Group: 2, Write: causal.Write{Value: []byte("new")}, FallbackFor: []storage.NodeID{{1}},
		})
		must(t, err)
		old := causal.State{Versions: []causal.Version{{Dot: causal.Dot{Actor: 1, HLC: 1 << 20}, Value: []byte("old")}}}
		if merged := causal.Merge(causal.Siblings, old, put.State); len(merged.Versions) != 2 {
			t.Errorf("the owner has %d siblings after the merge, want 2", len(merged.Versions))
		}
	})
}
