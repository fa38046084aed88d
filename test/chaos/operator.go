package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/base/workers"
)

// topologyChanger changes the topology during the run. It reweights nodes so that partitions move, aborts
// some rebalances, and splits the partitions at most once. Rejections and timeouts are not
// violations, because nodes are down and rebalances wait for them.
type topologyChanger struct {
	cl       *client.Client
	nodes    int
	rng      *rand.Rand
	hasSplit bool // set once the partitions have been split

	numStarted, numAborted int
}

const (
	// minChangeGap and maxChangeGap bound the time between two topology changes.
	minChangeGap, maxChangeGap = 4 * time.Second, 12 * time.Second
	// One change in abortOneIn is aborted. Until the split happens, one in splitOneIn is a split.
	abortOneIn, splitOneIn = 4, 8
	// operatorTimeout limits each request of the operator.
	operatorTimeout = 5 * time.Second
)

func (o *topologyChanger) run(ctx context.Context) {
	for workers.Sleep(ctx, minChangeGap+time.Duration(o.rng.Int64N(int64(maxChangeGap-minChangeGap)))) {
		change := client.RingChange{Kind: client.WeighNode, Node: nodeName(o.rng.IntN(o.nodes)), Weight: 1 + o.rng.IntN(3)}
		if !o.hasSplit && o.rng.IntN(splitOneIn) == 0 {
			if r, err := o.cl.DescribeRing(ctx, client.Timeout(operatorTimeout)); err == nil {
				change = client.RingChange{Kind: client.SplitPartitions, Partitions: 2 * r.Partitions}
			}
		}
		_, err := o.cl.StageChanges(ctx, client.Staging{WithdrawAll: true, Changes: []client.RingChange{change}}, client.Timeout(operatorTimeout))
		if err == nil {
			_, _, err = o.cl.ApplyChanges(ctx, "", client.Timeout(operatorTimeout))
		}
		if err != nil {
			continue
		}
		o.numStarted++
		o.hasSplit = o.hasSplit || change.Kind == client.SplitPartitions
		if o.rng.IntN(abortOneIn) == 0 && workers.Sleep(ctx, time.Duration(o.rng.Int64N(int64(time.Second)))) {
			if _, err := o.cl.AbortMove(ctx, client.Timeout(operatorTimeout)); err == nil {
				o.numAborted++
			}
		}
		if o.numStarted%2 == 0 {
			o.awaitStreamed(ctx)
		}
	}
}

// awaitStreamed waits until the rebalance has ended and all owners have their data. Reads below the
// default R have no freshness guarantee during streaming, so back-to-back rebalances would exempt
// all such reads from checking.
func (o *topologyChanger) awaitStreamed(ctx context.Context) {
	streaming := func(m client.RingMember) bool {
		return m.Progress == nil || m.Progress.RangesDone < m.Progress.Ranges
	}
	for workers.Sleep(ctx, ringPollInterval) {
		r, err := o.cl.DescribeRing(ctx, client.Timeout(operatorTimeout))
		if err == nil && !r.Moving && !slices.ContainsFunc(r.Members, streaming) {
			return
		}
	}
}

// awaitStableRing waits until no rebalance is in progress and no node holds data it does not own.
func awaitStableRing(ctx context.Context, cl *client.Client, limit time.Duration) (time.Duration, error) {
	start := time.Now()
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for {
		r, err := cl.DescribeRing(ctx, client.Timeout(operatorTimeout))
		if err == nil {
			err = checkRingStable(r)
		}
		if err == nil {
			return time.Since(start), nil
		}
		if !workers.Sleep(ctx, 2*pollInterval) {
			return time.Since(start), fmt.Errorf("the ring did not stabilize within %v: %w", limit, err)
		}
	}
}

func checkRingStable(r *client.RingDescription) error {
	if r.Moving {
		return fmt.Errorf("the rebalance at epoch %d is waiting for %s", r.Epoch, strings.Join(r.Waiting, "; "))
	}
	if len(r.Missing) > 0 {
		return fmt.Errorf("no answer from %s", strings.Join(r.Missing, ", "))
	}
	var errs []error
	for _, m := range r.Members {
		if p := m.Progress; p == nil || p.Leftovers > 0 || p.RangesDone < p.Ranges {
			errs = append(errs, fmt.Errorf("%s has pending work: %+v", m.Name, p))
		}
	}
	return errors.Join(errs...)
}
