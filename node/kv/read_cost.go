package kv

import (
	"context"
	"math"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/node/admission"
)

// readRange reads a page, and charges what the replicas read for it to the request in ctx.
func (s *Service) readRange(ctx context.Context, req coordinator.PageRequest) (coordinator.Page, error) {
	req.LimitBytes = replicaLimit(ctx, req.LimitBytes, 0)
	page, err := s.coordinator.Range(ctx, req)
	admission.RecordRead(ctx, page.ReadBytes)
	return page, err
}

// recordItemRead charges the values of an item, expired or not, to the request in ctx.
func recordItemRead(ctx context.Context, state causal.State) {
	size := 0
	for i := range state.Versions {
		size += len(state.Versions[i].Value)
	}
	admission.RecordRead(ctx, size)
}

// recordLockRead is like recordItemRead for a step of a transaction. Only locking counts, because
// unlocking can outlive the request.
func recordLockRead(ctx context.Context, change *coordinator.Change, state causal.State) {
	if kind := change.TxnStep.Kind; kind == coordinator.LockForWrite || kind == coordinator.LockForCheck {
		recordItemRead(ctx, state)
		admission.RecordRead(ctx, len(change.Write.Value)) // the lock holds it beside the old value
	}
}

// maxUnreturnedBytes returns how much one request or scan page of the caller may read without returning it.
func (s *Service) maxUnreturnedBytes(ctx context.Context) int {
	_, bytes := s.gate.PacedPageLimits(ctx, 0, math.MaxInt)
	return bytes
}
