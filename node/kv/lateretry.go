package kv

import (
	"context"
	"time"

	"github.com/starling-db/starling/causal"
)

// Under last-write-wins, a retry that its coordinator does not recognize gets a new timestamp and
// replaces every write since the first attempt. If this node may have missed that attempt, it
// therefore first looks for the request ID on the other replicas.

// maxRetryLookupTime limits how long that lookup delays a write.
const maxRetryLookupTime = time.Second

// needsRetryLookup reports whether w may be the retry of a last-write-wins write that this node
// has missed.
func needsRetryLookup(cluster Cluster, clock *causal.Clock, policy causal.Policy, w *causal.Write) bool {
	if policy != causal.LastWriteWins {
		return false
	}
	outageEnd := clock.WallTime().Add(-cluster.SinceOutage())
	return w.RequestID.Millis() < outageEnd.UnixMilli() || w.Context.HasRequestID(w.RequestID)
}

// retryLookup implements coordinator.PreReader. It ignores a failed read, because a write must
// succeed whenever W replicas are available.
type retryLookup struct{ preReader }

func (r retryLookup) ReadBeforeWrite(ctx context.Context) (causal.State, error) {
	timeout := maxRetryLookupTime
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	state, _ := r.preReader.ReadBeforeWrite(ctx)
	return state, nil
}
