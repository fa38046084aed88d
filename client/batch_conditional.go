package client

import (
	"context"
	"sync"
)

// putEachConditionally implements putBatch for writes with a condition or a fencing token. The
// batch RPC has no fields for these, so each item is sent as a separate conditional write. The
// timeout applies to the whole call.
func putEachConditionally(
	ctx context.Context, c *Client, name, bucket string, items []PutItem, o *callOptions,
) []PutOutcome {
	ctx, cancel := c.opts.callContext(ctx, o.timeout)
	defer cancel()
	return writeConcurrently(len(items), func(i int) (*Written, error) {
		item, single := &items[i], *o
		single.causalContext, single.requestID = item.effectiveContext(o), item.RequestID
		single.ttl = item.effectiveTTL(o)
		return c.put(ctx, name, bucket, item.Key, item.Value, &single)
	})
}

// writeConcurrently runs n independent writes, at most maxParallelWrites at a time.
func writeConcurrently(n int, write func(i int) (*Written, error)) []PutOutcome {
	outcomes := make([]PutOutcome, n)
	slots := make(chan struct{}, maxParallelWrites)
	var wg sync.WaitGroup
	for i := range outcomes {
		slots <- struct{}{}
		wg.Go(func() {
			outcomes[i].Written, outcomes[i].Err = write(i)
			<-slots
		})
	}
	wg.Wait()
	return outcomes
}
