package admission

import (
	"context"
	"time"

	"github.com/starling-db/starling/internal/protocol/callopts"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// TrafficObserver learns of the client traffic to which background work yields.
type TrafficObserver interface {
	// ObserveTraffic receives the items and bytes of data requests of every kind.
	ObserveTraffic(items, bytes int)
	// ObserveLatency receives the latency of each single-item operation with a small value.
	ObserveLatency(time.Duration)
}

// observeRequest counts an admitted data request with size bytes of values, and reports whether it is
// client traffic. A change feed may be idle, so only what it reads counts.
func (g *Gate) observeRequest(ctx context.Context, req any, size int) bool {
	if _, isFeed := req.(*pb.WatchRequest); isFeed || callopts.From(ctx).Background {
		return false
	}
	g.opts.Traffic.ObserveTraffic(max(numRequestItems(req), 1), size)
	return true
}

// observeResult counts the items and bytes that a request has processed beyond those that it carried.
func (g *Gate) observeResult(ctx context.Context, items, bytes int) {
	if items+bytes > 0 && !callopts.From(ctx).Background {
		g.opts.Traffic.ObserveTraffic(items, bytes)
	}
}
