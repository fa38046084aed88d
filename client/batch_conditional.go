package client

import (
	"context"
	"sync"

	"github.com/starling-db/starling/internal/protocol/batchkeys"
)

// putEachConditionally implements putBatch for writes with a condition or a fencing token. The
// batch RPC has no fields for these, so each item is sent as a separate conditional write. The
// timeout applies to the whole call. The writes of one key run in order.
func putEachConditionally(
	ctx context.Context, c *Client, name, bucket string, items []PutItem, o *callOptions,
) []PutOutcome {
	ctx, cancel := c.opts.callContext(ctx, o.timeout)
	defer cancel()
	repeated := batchkeys.Repeated(len(items), func(i int) (partition, sort []byte) {
		return items[i].Key.Partition, items[i].Key.Sort
	})
	// Each write passes its error to the next write of its key. writeConcurrently starts the writes
	// in order, so a write waits only for one that has already started.
	fromPrevious := make(map[int]chan error)
	toNext := make(map[int]chan error)
	for _, sameKey := range repeated {
		for n, i := range sameKey[1:] {
			fromPrevious[i] = make(chan error, 1)
			toNext[sameKey[n]] = fromPrevious[i]
		}
	}
	return writeConcurrently(len(items), func(i int) (_ *Written, err error) {
		item, single := &items[i], *o
		if next := toNext[i]; next != nil {
			defer func() { next <- err }()
		}
		if previous := fromPrevious[i]; previous != nil {
			err = <-previous
		}
		if blocksLaterWrites(err) {
			return nil, withRequestID(err, item.RequestID)
		}
		single.causalContext, single.requestID = item.effectiveContext(o), item.RequestID
		single.ttl = item.effectiveTTL(o)
		return c.put(ctx, name, bucket, item.Key, item.Value, &single)
	})
}

// writeConcurrently starts n writes in order, and runs at most maxParallelWrites at a time.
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
