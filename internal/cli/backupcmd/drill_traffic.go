package backupcmd

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/workers"
)

// trafficInterval is the delay between consecutive writes, and between consecutive reads.
const trafficInterval = 10 * time.Millisecond

// traffic runs one writer and one reader goroutine during a failover drill. Its results may be read
// only after stop has returned.
type traffic struct {
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu            sync.Mutex
	ackedKeys     []client.Key // keys of the acknowledged writes
	writes, reads callStats
}

// callStats holds the outcomes of either the reads or the writes of a failover drill. Only the
// goroutine that sends those requests may access it until trafficGenerator.stop returns.
type callStats struct {
	succeeded, failed int64
	longestGap        time.Duration // longest interval without a successful call
	lastSuccess       time.Time
}

func (c *callStats) record(ok bool) {
	now := time.Now()
	c.longestGap = max(c.longestGap, now.Sub(c.lastSuccess))
	if !ok {
		c.failed++
		return
	}
	c.succeeded++
	c.lastSuccess = now
}

func startTraffic(ctx context.Context, c *client.Client, bucket string) *traffic {
	t := new(traffic)
	ctx, t.cancel = context.WithCancel(ctx)
	t.writes.lastSuccess, t.reads.lastSuccess = time.Now(), time.Now()
	t.wg.Go(func() { t.writeLoop(ctx, c, bucket) })
	t.wg.Go(func() { t.readLoop(ctx, c, bucket) })
	return t
}

// stop stops the writer and the reader and waits for them. It is idempotent.
func (t *traffic) stop() {
	t.cancel()
	t.wg.Wait()
}

func (t *traffic) writeLoop(ctx context.Context, c *client.Client, bucket string) {
	for i := 0; workers.Sleep(ctx, trafficInterval); i++ {
		key := client.NewKey(fmt.Sprint("drill:", i), "")
		_, err := c.Put(ctx, bucket, key, []byte("written by starling drill failover"))
		if ctx.Err() != nil {
			return
		}
		if t.writes.record(err == nil); err == nil {
			t.mu.Lock()
			t.ackedKeys = append(t.ackedKeys, key)
			t.mu.Unlock()
		}
	}
}

func (t *traffic) readLoop(ctx context.Context, c *client.Client, bucket string) {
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
		t.reads.record(err == nil && found.Found())
	}
}
