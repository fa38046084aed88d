package kv

import (
	"context"
	"math"
	"sync/atomic"

	"github.com/starling-db/starling/internal/protocol/callopts"
)

// recordSlackBytes is added to a replica's size limit. A replica stops before the record that exceeds its limit,
// and records differ in size from the items of a response, so an exact limit would often need one more read.
const recordSlackBytes = 32 << 10

// WithWantedBytes makes the queries, index queries and scans of an in-process caller read only about as
// many bytes for a response as wanted holds. wanted must be positive. The caller may change it between responses,
// also those of one scan.
func WithWantedBytes(ctx context.Context, wanted *atomic.Int64) context.Context {
	return callopts.With(ctx, func(o *callopts.Options) { o.WantedBytes = wanted })
}

// wantedBytes returns the value from WithWantedBytes, or a size that no response reaches.
func wantedBytes(ctx context.Context) int {
	if wanted := callopts.From(ctx).WantedBytes; wanted != nil {
		return int(min(wanted.Load(), math.MaxInt32))
	}
	return math.MaxInt32
}

// responseTarget returns the response size at which a query or an index query stops reading.
func responseTarget(ctx context.Context) int { return min(targetResponseBytes, wantedBytes(ctx)) }

// replicaLimit lowers the size limit of a range read to what the caller still wants after receivedBytes.
func replicaLimit(ctx context.Context, limit int64, receivedBytes int) int64 {
	return min(limit, int64(wantedBytes(ctx)-receivedBytes)+recordSlackBytes)
}
