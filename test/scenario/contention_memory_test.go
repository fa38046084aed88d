package scenario

import (
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/transaction"
	"github.com/starling-db/starling/test/contention"
)

// A small request locks and unlocks items that together exceed the memory quota. Each step takes at
// least one round trip, so steps that end less than that apart were in memory together.
func TestExistingItemsCountAgainstMemoryQuota(t *testing.T) {
	const roundTrip, itemBytes, numItems, copiesPerItem = 20 * time.Millisecond, 128 << 10, 24, 4
	var mu sync.Mutex
	ends := map[transaction.ProtocolStep][]time.Time{}
	var maxAtOnce int
	configure := func(o *node.Options) {
		o.MemoryLimit = 128 << 20
		maxAtOnce = int(o.Config.MemoryBudget(o.MemoryLimit).Forwarded) / (copiesPerItem * itemBytes)
		o.TransactionObserver = observerFunc(func(step transaction.ProtocolStep) {
			mu.Lock()
			defer mu.Unlock()
			ends[step] = append(ends[step], time.Now())
		})
	}
	withContentionCluster(t, roundTrip, configure, func(c *contentionCluster) {
		if maxAtOnce >= numItems {
			c.Fatalf("the quota fits %d items, so the test needs more than %d", maxAtOnce, numItems)
		}
		cl := c.endpoints[0].Client
		var actions []client.Action
		for _, item := range contention.Items(contention.Keys("large", numItems)...) {
			must(cl.Put(c.Context(), item.Bucket, item.Key, make([]byte, itemBytes)))
			actions = append(actions, item.Check(client.IfPresent()))
		}
		must(cl.Transactions().Write(c.Context(), actions))
	})
	for step, times := range ends {
		for i := maxAtOnce; i < len(times); i++ {
			if times[i].Sub(times[i-maxAtOnce]) < roundTrip {
				t.Errorf("step %s: more than %d items were in memory at once", step, maxAtOnce)
				break
			}
		}
	}
}

func TestOversizedSnapshotStopsReadingEarly(t *testing.T) {
	const itemBytes = 900 << 10
	withContentionCluster(t, lanRoundTrip, func(o *node.Options) { o.MemoryLimit = 1 << 30 }, func(c *contentionCluster) {
		cl := c.endpoints[0].Client
		items := contention.Items(contention.Keys("large", 16)...)
		for _, item := range items {
			must(cl.Put(c.Context(), item.Bucket, item.Key, make([]byte, itemBytes)))
		}
		time.Sleep(time.Second)
		before := c.network.BytesSent()
		if _, err := cl.Transactions().Get(c.Context(), items); err == nil {
			c.Error("the snapshot succeeded")
		}
		time.Sleep(time.Second)
		if perPeer := (c.network.BytesSent() - before) / (numNodes - 1); perPeer > 2*transaction.MaxBytes {
			c.Errorf("each peer sent %d bytes for a snapshot that may have %d", perPeer, transaction.MaxBytes)
		}
	})
}
