package topology

import (
	"context"
	"slices"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/ring"
)

// acceptExpendableLoss stores on a majority what the expendable buckets may lose in the rebalance that
// joint begins. It is the last step before the proposal, because a loss record cannot be withdrawn.
func (m *Manager) acceptExpendableLoss(ctx context.Context, decided *metadata.Snapshot, joint *ring.Epoch) error {
	if !slices.Equal(m.opts.Metadata.Snapshot().ExpendableBuckets(), decided.ExpendableBuckets()) {
		return errClusterChanged
	}
	buckets, err := m.opts.Metadata.AcceptExpendableLoss(ctx, decided, joint)
	if err != nil || len(buckets) == 0 {
		return err
	}
	m.opts.Logger.Warn("self-healing may lose writes to expendable buckets", "buckets", buckets, "epoch", joint.Number)
	return m.opts.Metadata.SyncWithMajority(ctx)
}
