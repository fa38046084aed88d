package backupcmd

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/base/workers"
)

// trafficInterval is the delay between consecutive writes, and between consecutive reads.
const trafficInterval = 10 * time.Millisecond

// trafficGenerator runs one writer and one reader goroutine during a failover drill. Its results
// may be read only after stop has returned.
type trafficGenerator struct {
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu                    sync.Mutex
	ackedKeys             []client.Key // keys of the acknowledged writes
	writeStats, readStats requestStats
}

// requestStats holds the outcomes of either the reads or the writes of a failover drill. Only the
// goroutine that sends those requests may access it until trafficGenerator.stop returns.
type requestStats struct {
	succeeded, failed int64
	longestGap        time.Duration // longest interval without a successful call
	lastSuccess       time.Time
}

func (c *requestStats) record(ok bool) {
	now := time.Now()
	c.longestGap = max(c.longestGap, now.Sub(c.lastSuccess))
	if !ok {
		c.failed++
		return
	}
	c.succeeded++
	c.lastSuccess = now
}

func startTraffic(ctx context.Context, c *client.Client, bucket string) *trafficGenerator {
	t := new(trafficGenerator)
	ctx, t.cancel = context.WithCancel(ctx)
	t.writeStats.lastSuccess, t.readStats.lastSuccess = time.Now(), time.Now()
	t.wg.Go(func() { t.writeLoop(ctx, c, bucket) })
	t.wg.Go(func() { t.readLoop(ctx, c, bucket) })
	return t
}

// stop stops the writer and the reader and waits for them. It is idempotent.
func (t *trafficGenerator) stop() {
	t.cancel()
	t.wg.Wait()
}

func (t *trafficGenerator) writeLoop(ctx context.Context, c *client.Client, bucket string) {
	for i := 0; workers.Sleep(ctx, trafficInterval); i++ {
		key := client.NewKey(fmt.Sprint("drill:", i), "")
		_, err := c.Put(ctx, bucket, key, []byte("written by starling drill failover"))
		if ctx.Err() != nil {
			return
		}
		if t.writeStats.record(err == nil); err == nil {
			t.mu.Lock()
			t.ackedKeys = append(t.ackedKeys, key)
			t.mu.Unlock()
		}
	}
}

func (t *trafficGenerator) readLoop(ctx context.Context, c *client.Client, bucket string) {
	for workers.Sleep(ctx, trafficInterval) {
		t.mu.Lock()
		n := len(t.ackedKeys)
		var key client.Key
		if n > 0 {
			key = t.ackedKeys[rand.IntN(n)]
		}
		t.mu.Unlock()
		if n == 0 {
			continue
		}
		found, err := c.Get(ctx, bucket, key)
		if ctx.Err() != nil {
			return
		}
		t.readStats.record(err == nil && found.Found())
	}
}
