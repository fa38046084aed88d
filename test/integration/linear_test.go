package integration

import (
	"context"
	"crypto/rand"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/testcluster"
)

// Clients increment one counter through all nodes while nodes crash and restart, and retry until
// the outcome is known. Each increment must apply once and return a distinct value.
func TestLinearizableWrites(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3})
		item := causal.ItemKey{Bucket: 4711, Partition: []byte("visits")}
		var (
			callers  sync.WaitGroup
			stop     atomic.Bool
			mu       sync.Mutex
			seenSums = make(map[string]bool)
			added    int
		)
		defer callers.Wait()
		defer stop.Store(true)
		for i := range 6 {
			callers.Go(func() {
				for at := i; !stop.Load(); at++ {
					id, err := causal.NewRequestID(time.Now().UnixMilli(), rand.Reader)
					if err != nil {
						t.Error(err)
						return
					}
					got, err := c.incrementWithRetry(item, id, at)
					if err != nil {
						t.Error(err)
						return
					}
					mu.Lock()
					number := string(got.State.Versions[0].Value)
					if !got.IsDuplicate && seenSums[number] {
						t.Errorf("two increments returned %s", number)
					}
					seenSums[number] = seenSums[number] || !got.IsDuplicate
					added++
					mu.Unlock()
				}
			})
		}
		waitForProgress := func() {
			mu.Lock()
			enough := added + 10
			mu.Unlock()
			c.Eventually("ten more additions", func() bool {
				mu.Lock()
				defer mu.Unlock()
				return added >= enough
			})
		}
		for i := range 3 {
			waitForProgress()
			c.Crash(i)
			waitForProgress()
			c.Start(i)
			c.WaitReady()
		}
		waitForProgress()
		stop.Store(true)
		callers.Wait()
		for i := range 3 {
			got, err := hooks(c.Node(i)).ReadLinearizable(t.Context(), coordinator.GetRequest{Item: item, Group: 3})
			if err != nil {
				t.Fatal(err)
			}
			if number := string(got.State.Versions[0].Value); number != strconv.Itoa(added) {
				t.Errorf("%s shows %s after %d additions", c.Name(i), number, added)
			}
		}
	})
}

// incrementWithRetry increments an item, retrying on successive nodes until the outcome is known.
func (c *cluster) incrementWithRetry(
	item causal.ItemKey, id causal.RequestID, at int,
) (coordinator.ChangeResult, error) {
	var lastErr error
	for attempt := range 100 {
		if n := c.Node((at + attempt) % 3); n != nil {
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			got, err := hooks(n).Change(ctx, coordinator.ChangeRequest{
				Item: item, Group: 3, IsRetry: attempt > 0,
				Change: coordinator.Change{Write: causal.Write{RequestID: id}, IsIncrement: true, Delta: 1},
			})
			cancel()
			if err == nil {
				return got, nil
			}
			lastErr = err
		}
		time.Sleep(10 * time.Millisecond)
	}
	return coordinator.ChangeResult{}, fmt.Errorf("an addition fails: %w", lastErr)
}
