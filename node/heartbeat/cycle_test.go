package heartbeat

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/ring"
)

// Half of 299 simulated peers are in another region, which is first 150 ms away and then silent.
func TestCyclesAmong300Nodes(t *testing.T) {
	for _, remoteDelay := range []time.Duration{150 * time.Millisecond, probeTimeout} {
		synctest.Test(t, func(t *testing.T) {
			var ids []ring.NodeID
			for i := range 299 {
				ids = append(ids, ring.NodeID{byte(i % 2), byte(i / 2)})
			}
			var mu sync.Mutex
			pings := make(map[ring.NodeID]int)
			const cycles = 10
			ctx, cancel := context.WithTimeout(t.Context(), cycles*(pingInterval+remoteDelay)+time.Millisecond)
			defer cancel()
			runCycles(ctx, slices.Values(ids), func(_ context.Context, id ring.NodeID) bool {
				time.Sleep(time.Duration(id[0]) * remoteDelay)
				mu.Lock()
				defer mu.Unlock()
				pings[id]++
				return true
			}, func() {})
			for _, id := range ids {
				if pings[id] != cycles {
					t.Fatalf("with a delay of %v, a node got %d pings, want %d", remoteDelay, pings[id], cycles)
				}
			}
		})
	}
}
