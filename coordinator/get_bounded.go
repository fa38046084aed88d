package coordinator

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/starling-db/starling/ring"
)

// ErrStalenessUnproven means that a read could not prove its bound on staleness.
var ErrStalenessUnproven = errors.New("no replica can prove the bound on staleness, and the read of all nodes failed")

// maxStepWait is the longest that a step of a read waits for nodes that the read can do without.
const maxStepWait = 500 * time.Millisecond

// Bound is a bound on the staleness of a read.
type Bound struct {
	MaxStalenessMs uint64 // must be positive
	// WrittenAt, if not 0, limits the bound to the durable writes at this level. DefaultW must then be the
	// bucket's default W, and WrittenAt must not be below it.
	WrittenAt, DefaultW int
}

// DataHolders lists the nodes that may hold acknowledged writes.
type DataHolders interface {
	// Current returns the ring epoch, with its members and the former members that have yet to hand off.
	Current() (*ring.Epoch, []ring.NodeID)
	Name(ring.NodeID) string
	// IsPastRingChange returns the value of BoundScope.IsPastRingChange.
	IsPastRingChange(e *ring.Epoch, group, partition int) bool
}

// GetBounded returns a state that reflects every write that was acknowledged longer before the call
// than the bound allows. It reads one replica that can prove this, or else all nodes.
// It overrides req.R and req.Strict. The policy must not be causal.Linear.
func (c *Coordinator) GetBounded(
	ctx context.Context, req GetRequest, bound Bound, holders DataHolders,
) (GetResult, error) {
	start := time.Now()
	req.R, req.Strict, req.maxStalenessMs = 1, true, bound.MaxStalenessMs
	var first GetResult
	if !c.cluster.Epoch().Joint() { // no replica has a proof during a rebalance
		firstCtx := ctx
		if bound.WrittenAt != 0 { // a frozen owner must not use up the time
			var cancel context.CancelFunc
			firstCtx, cancel = context.WithTimeout(ctx, stepWait(ctx))
			defer cancel()
		}
		var err error
		if first, err = c.Get(firstCtx, req); !errors.Is(err, ErrQuorum) || ctx.Err() != nil {
			return first, err
		}
	}
	result, err := runWithReplanSync(ctx, c, func() (GetResult, error) {
		return c.readAllNodes(ctx, req, bound, holders, start)
	})
	if first.Trace != nil && result.Trace != nil {
		result.Trace.Messages = append(first.Trace.Messages, result.Trace.Messages...)
	}
	return result, err
}

// stepWait returns how long a step may wait for nodes that the read can do without. A read has up to four steps.
func stepWait(ctx context.Context) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return min(time.Until(deadline)/4, maxStepWait)
	}
	return maxStepWait
}

// keepNearOwners limits a read to the owners in this datacenter and the nearest other one. They are asked
// one by one, and more distant owners would use up the time for the read of all nodes.
func (c *Coordinator) keepNearOwners(pl *placement) {
	distance := c.datacenterDistanceFunc(pl.epoch)
	hasRemote := false
	for _, id := range c.sortByLatency(pl, pl.owners()) {
		i := slices.Index(pl.nodes, id)
		if distance(id) == 0 || pl.health[i] == Down {
			continue
		}
		if hasRemote {
			pl.health[i] = Down
		}
		hasRemote = true
	}
}
