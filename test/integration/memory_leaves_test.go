package integration

import (
	"errors"
	"strings"
	"testing"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/storage"
)

func TestMemoryBudgetFollowsMerkleLeaves(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{
			Nodes: 1, MemoryLimit: 400 << 20,
			Configure: func(_ int, cfg *config.Config) {
				cfg.CacheBytes += 192<<20 - cfg.HeapTarget() // leaves just enough for the largest write
				cfg.ScrubRate = 0
			},
		})
		initial := hooks(c.Node(0)).LargeRequestMemory()
		// The fixed cost of many buckets is the cheapest way to a MiB of leaves.
		const firstBucket, buckets = 1000, 300
		c.Eventually("the initial recount", func() bool { return !c.Node(0).Store().MerkleTrees().NeedsRecount() })
		var err error
		for i := range uint64(buckets) {
			err = errors.Join(err, c.Node(0).Store().FaultInjector().InjectLeafError(t.Context(), firstBucket+i, 0, storage.Leaf{Items: 1}))
		}
		c.Eventually("a lower bound", func() bool { return hooks(c.Node(0)).LargeRequestMemory() < initial })
		c.Eventually("a warning", func() bool { return strings.Contains(c.Log(0), "merkle_trees=1MiB") })
		for i := range uint64(buckets) {
			err = errors.Join(err, c.Node(0).Store().DropBucket(t.Context(), firstBucket+i))
		}
		if err != nil {
			t.Fatal(err)
		}
		c.Eventually("the initial bound", func() bool { return hooks(c.Node(0)).LargeRequestMemory() == initial })
	})
}
