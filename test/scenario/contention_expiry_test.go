package scenario

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/transaction"
	"github.com/starling-db/starling/test/contention"
)

// A transaction checks that an item is present and then stalls, while the item expires.
func TestExpiredValueUnderStalledLock(t *testing.T) {
	var whileLocked atomic.Pointer[func()]
	stall := func(o *node.Options) {
		o.TransactionObserver = observerFunc(func(step transaction.ProtocolStep) {
			if step != transaction.StepAllLocked {
				return
			}
			if f := whileLocked.Swap(nil); f != nil {
				(*f)()
			}
		})
	}
	withContentionCluster(t, lanRoundTrip, stall, func(c *contentionCluster) {
		writer := c.endpoints[0].Client
		item := contention.Items("secret")[0]
		for name, read := range readPaths(c, item) {
			for _, isStale := range []bool{false, true} {
				var opts []client.CallOption
				if isStale {
					opts = append(opts, client.R(client.One))
				}
				must(writer.Put(c.Context(), item.Bucket, item.Key, []byte("v"), client.TTL(time.Second)))
				if read(opts) != 1 {
					c.Fatalf("%s does not return the live value", name)
				}
				whileLocked.Store(new(func() {
					time.Sleep(3100 * time.Millisecond)
					if read(opts) != 0 {
						c.Errorf("%s (at level one: %t) returned the expired value", name, isStale)
					}
				}))
				_, err := writer.Transactions().Write(c.Context(), []client.Action{item.Check(client.IfPresent())})
				if !isStale && !errors.Is(err, client.ErrPrecondition) {
					c.Errorf("after %s, the transaction returned %v, want a failed condition", name, err)
				}
			}
		}
	})
}

// readPaths returns functions that read an item and return the number of values found.
func readPaths(c *contentionCluster, item client.ItemRef) map[string]func([]client.CallOption) int {
	reader := c.endpoints[1].Client
	return map[string]func([]client.CallOption) int{
		"Get": func(opts []client.CallOption) int {
			return len(must(reader.Get(c.Context(), item.Bucket, item.Key, opts...)).Versions)
		},
		"BatchGet": func(opts []client.CallOption) int {
			outcome := reader.BatchGet(c.Context(), item.Bucket, []client.Key{item.Key}, opts...)[0]
			return len(must(outcome.Result, outcome.Err).Versions)
		},
		"Query": func(opts []client.CallOption) (n int) {
			for page, err := range reader.Query(c.Context(), item.Bucket, item.Key.Partition, client.Range{}, opts...) {
				n += len(must(page, err).Items)
			}
			return n
		},
		"snapshot": func([]client.CallOption) int {
			return len(must(reader.Transactions().Get(c.Context(), []client.ItemRef{item}))[0].Versions)
		},
	}
}
