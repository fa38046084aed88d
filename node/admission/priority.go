package admission

import (
	"context"

	"github.com/starling-db/starling/internal/limit/inflight"
	"github.com/starling-db/starling/internal/protocol/callopts"
)

// Priority work is work that the cluster has already promised to do: publishing stream records,
// deleting expired items, and unlocking or recovering transactions. It has fixed limits of its own,
// so clients cannot take its capacity, nor it theirs. If it slows the node down, the adaptive limit
// falls, and so the clients yield.

// WithPriority returns a context whose calls are priority work, on this node and on the nodes to
// which they are forwarded. It must not be used for a call that a client has asked for.
func WithPriority(ctx context.Context) context.Context {
	return callopts.With(ctx, func(o *callopts.Options) { o.Priority, o.Background = true, true })
}

// HasPriority reports whether ctx belongs to priority work.
func HasPriority(ctx context.Context) bool { return callopts.From(ctx).Priority }

// extraPriorityRequests is added to --max-in-flight in each limit on priority work. It covers the work
// whose concurrency does not depend on that setting, such as the unlocking of a transaction's 100 items.
const extraPriorityRequests = 256

// priorityLimits bounds the priority work in flight.
type priorityLimits struct {
	// calls limits the node's internal calls and those that other nodes have forwarded.
	calls *inflight.Gate
	// transactionSteps limits the forwarded steps of transactions. Clients determine how many items
	// are being unlocked, so they could fill a limit that these steps shared with calls.
	transactionSteps *inflight.Gate
	// forwardedWaits limits the forwarded writes that wait for a memory quota.
	forwardedWaits *inflight.Gate
}

func newPriorityLimits(o Options) priorityLimits {
	requests := int64(o.MaxInFlight + extraPriorityRequests)
	bytes := o.MaxInFlightBytes
	if o.Memory.Limit > 0 {
		bytes = min(bytes, int64(o.Memory.SmallRequests))
	}
	return priorityLimits{
		calls:            inflight.New(requests, bytes),
		transactionSteps: inflight.New(requests, bytes),
		forwardedWaits:   inflight.New(requests, maxWaitingPriorityBytes(o)),
	}
}

// maxWaitingPriorityBytes is like maxWaitingForwardedBytes for priority work. The two leave a quarter of
// Memory.PeerRequests to replica writes.
func maxWaitingPriorityBytes(o Options) int64 { return maxWaitingForwardedBytes(o) / 2 }

// reservePriority is like reserveCapacity for priority work.
func (g *Gate) reservePriority(limiter *inflight.Gate, size int) (release func(error), _ error) {
	if g.HasMemoryLimit() && size > LargeMessageBytes {
		size = 0 // its memory quota bounds a large value
	}
	free, err := limiter.TryAcquire(int64(size))
	if err != nil {
		return nil, g.RejectOverloaded(err)
	}
	return func(error) { free() }, nil
}
