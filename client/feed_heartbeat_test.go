package client_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
)

func TestWaitersShareHeartbeats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		c := openClient(t, cluster)
		linearBucket, ctx := createLinearizableBucket(t, c), timeoutContext(t)
		var waiters sync.WaitGroup
		for range 50 {
			// Each wait blocks until ctx is done.
			waiters.Go(func() { _, _ = c.WaitChange(ctx, linearBucket, client.NewKey("k", ""), client.Dot{}) })
		}
		waiters.Wait()
		time.Sleep(time.Minute) // pings must end with the waits
		pings, polls := cluster.Nodes[0].Calls("Check"), cluster.Nodes[0].Calls("WaitChange")
		if pings == 0 || pings > 20 || polls != 50 {
			t.Errorf("50 waits of 10 s took %d pings and %d polls", pings, polls)
		}
	})
}

// WaitChange must succeed on a node whose replies all take longer than the initial heartbeat
// timeout.
func TestWaitChangeOnASlowNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		c := openClient(t, cluster)
		linearBucket, key := createLinearizableBucket(t, c), client.NewKey("k", "")
		w, err := c.Put(t.Context(), linearBucket, key, []byte("v"), client.IfAbsent())
		if err != nil {
			t.Fatal(err)
		}
		cluster.Intercept(func(ctx context.Context, _ string, _ any) error {
			select {
			case <-ctx.Done():
			case <-time.After(2 * time.Second):
			}
			return nil
		})
		if v, err := c.WaitChange(timeoutContext(t), linearBucket, key, client.Dot{}); err != nil ||
			v == nil || v.Dot != w.Dot {
			t.Errorf("got %+v, %v", v, err)
		}
	})
}
