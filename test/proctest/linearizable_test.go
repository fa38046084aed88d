//go:build unix

package proctest

import (
	"context"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/long"
)

// TestLinearizableAddsSurviveKills kills each of three nodes in turn while clients increment numbers in a
// linearizable bucket. No increment may fail or be applied twice.
func TestLinearizableAddsSurviveKills(t *testing.T) {
	long.Test(t)
	const callers, numbers = 16, 8
	c := New(t, Options{Nodes: 3})
	if _, _, err := c.Client().CreateBucket(t.Context(), client.Bucket{Name: "counts", Conflict: client.ConflictLinearizable}); err != nil {
		t.Fatal(err)
	}
	var (
		mu      sync.Mutex
		slowest time.Duration
		added   [numbers]int64
		adding  sync.WaitGroup
	)
	working, stop := context.WithCancel(t.Context())
	defer adding.Wait()
	defer stop()
	for i := range callers {
		cl := c.Client()
		adding.Go(func() {
			for at := i % numbers; working.Err() == nil; at = (at + 1) % numbers {
				began := time.Now()
				if _, err := cl.Add(t.Context(), "counts", client.NewKey("n", strconv.Itoa(at)), 1); err != nil {
					t.Errorf("after %v: %v", time.Since(began), err)
					return
				}
				mu.Lock()
				added[at]++
				slowest = max(slowest, time.Since(began))
				mu.Unlock()
			}
		})
	}
	for i := range 3 {
		sleepUntil(t, time.Now().Add(*loadTimeFlag))
		c.Kill9(i)
		sleepUntil(t, time.Now().Add(*loadTimeFlag))
		c.Restart(i)
		c.WaitReady()
	}
	stop()
	adding.Wait()
	checkDuration(t, "the slowest addition was done", slowest, 1500*time.Millisecond)
	cl, all := c.Client(), int64(0)
	for at, want := range added {
		all += want
		got, err := cl.Get(t.Context(), "counts", client.NewKey("n", strconv.Itoa(at)))
		if err != nil {
			t.Fatal(err)
		}
		if value, err := got.Value(); err != nil || string(value) != strconv.FormatInt(want, 10) {
			t.Errorf("number %d is %s, %v; there were %d additions", at, value, err, want)
		}
	}
	t.Logf("%d additions", all)
}
