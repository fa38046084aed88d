package topology

import (
	"context"
	"slices"
	"sync"

	"github.com/starling-db/starling/node/topology/planner"
	"github.com/starling-db/starling/ring"
)

// PlanSpace estimates the disk usage of the rebalance that joint would begin.
func (m *Manager) PlanSpace(ctx context.Context, joint *ring.Epoch) planner.Space {
	in, _ := m.collectDisks(ctx, joint)
	return planner.EstimateSpace(in)
}

// CheckFits returns a *planner.SpaceError if the data of the rebalance that joint would begin is
// known not to fit.
func (m *Manager) CheckFits(ctx context.Context, joint *ring.Epoch) error {
	return m.PlanSpace(ctx, joint).Check()
}

// MeasureSpace estimates the disk usage of the streaming that remains in the current epoch e.
func (m *Manager) MeasureSpace(ctx context.Context, e *ring.Epoch, progress ring.Facts) planner.Space {
	space, _ := m.measureSpace(ctx, e, progress)
	return space
}

// measureSpace also returns the nodes that are alive but did not answer.
func (m *Manager) measureSpace(
	ctx context.Context, e *ring.Epoch, progress ring.Facts,
) (space planner.Space, silent []ring.NodeID) {
	in, silent := m.collectDisks(ctx, e)
	in.Streamed = progress.Complete
	space = planner.EstimateSpace(in)
	m.shortages.update(e.Number, space)
	return space, silent
}

// NeedsSpaceToCommit reports whether e is a rebalance that commits only once its data fits. The
// removal of a dead node does not wait: aborting it would restore nothing, and requests need a
// quorum of the old owners until it commits.
func (m *Manager) NeedsSpaceToCommit(e *ring.Epoch) bool {
	return e.Joint() && len(m.opts.Metadata.Snapshot().DeclaredDead(e)) == 0
}

// awaitsSpace reports whether the rebalance must stay abortable because its data may not fit.
func (m *Manager) awaitsSpace(ctx context.Context, e *ring.Epoch, progress ring.Facts) bool {
	if !m.NeedsSpaceToCommit(e) {
		return false
	}
	space, silent := m.measureSpace(ctx, e, progress)
	return slices.ContainsFunc(space, func(n planner.NodeSpace) bool {
		return n.MissingBytes > 0 || n.Gains && (slices.Contains(silent, n.ID) || n.SizeUnknown && len(silent) > 0)
	})
}

// shortageCache remembers the nodes that lacked space in one epoch. The rebalance then stays abortable
// while such a node is down, as it may be to have its disk enlarged.
type shortageCache struct {
	mu           sync.Mutex
	epoch        uint64
	missingBytes map[ring.NodeID]uint64
}

// update records the shortages of the nodes that reported, and restores those of the others.
func (c *shortageCache) update(epoch uint64, space planner.Space) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if epoch < c.epoch {
		return
	}
	if epoch > c.epoch || c.missingBytes == nil {
		c.epoch, c.missingBytes = epoch, make(map[ring.NodeID]uint64)
	}
	for i := range space {
		if n := &space[i]; n.FreeKnown {
			c.missingBytes[n.ID] = n.MissingBytes
		} else if n.Gains {
			n.MissingBytes = c.missingBytes[n.ID]
		}
	}
}
