package heartbeat

import (
	"context"
	"iter"
	"sync"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/ring"
)

// pingInterval is the pause between two cycles of pings, and probeTimeout the longest time that one takes.
const pingInterval, probeTimeout = 2 * time.Second, time.Second

type probeFunc func(context.Context, ring.NodeID) bool

// runCycles probes all peers and then calls afterCycle, until ctx is done. It iterates over peers once per
// cycle.
func runCycles(ctx context.Context, peers iter.Seq[ring.NodeID], probe probeFunc, afterCycle func()) {
	for workers.Sleep(ctx, pingInterval) {
		probeAll(ctx, peers, probe)
		afterCycle()
	}
}

// probeAll probes all nodes at once, so that distant and silent ones delay no others.
func probeAll(ctx context.Context, nodes iter.Seq[ring.NodeID], probe probeFunc) {
	var wg sync.WaitGroup // one goroutine per node
	for id := range nodes {
		wg.Go(func() { probe(ctx, id) })
	}
	wg.Wait()
}
