package restore

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// maxExactTimeSteps limits the overlapping segments that nextExactTime follows, and the doublings of the
// distance in earlierExactTime.
const maxExactTimeSteps = 24

// restoreRequest is a request to restore a bucket or a cluster.
type restoreRequest interface {
	GetAtMs() int64
	GetAllowPartial() bool
	GetAllowInexact() bool
}

// mustRefuse reports whether p is inexact, and req does not accept that. A disaster recovery must get the
// newest second that there is, so it never refuses the latest time. Nor does it refuse the last second before
// an accepted loss, which is the latest time of the lost items, and to which an evacuation refers.
func mustRefuse(req restoreRequest, p *Plan) bool {
	return p.NextExactTime != 0 && req.GetAtMs() > 0 && !p.precedesLoss &&
		!req.GetAllowInexact() && !req.GetAllowPartial()
}

// isLastSecondBeforeLoss reports whether one of the losses was accepted in the second after the boundary at.
func isLastSecondBeforeLoss(at causal.HLC, losses []*pb.AcceptedLoss) bool {
	for _, loss := range losses {
		if causal.HLC(loss.GetAcceptedHlc()).Boundary() == at {
			return true
		}
	}
	return false
}

// exactness decides for which times an archive has the exact state of some buckets.
type exactness struct {
	history *history.History
	// linearizable holds the planned restores of linearizable buckets.
	linearizable []*peerpb.Restore
	// itemKey, if set, limits those restores to one item.
	itemKey string
}

// exactnessOf returns the exactness of the buckets of the plans.
func exactnessOf(h *history.History, plans ...*Plan) exactness {
	e := exactness{history: h}
	for _, p := range plans {
		if p.Bucket.GetConflict() == pb.ConflictPolicy_CONFLICT_POLICY_LINEAR && !p.Restore.GetAllowPartial() {
			e.linearizable = append(e.linearizable, p.Restore)
		}
	}
	return e
}

// isInexactAt is like history.History.IsInexactAt. A time is also inexact if a restore to it may include a rejected
// or a later write. The nodes would find that only after the restore has created its bucket.
func (e exactness) isInexactAt(ctx context.Context, at causal.HLC) (until causal.HLC, inexact bool, err error) {
	if until, inexact, err = e.history.IsInexactAt(ctx, at); err != nil || inexact {
		return until, inexact, err
	}
	for _, planned := range e.linearizable {
		r := proto.CloneOf(planned)
		r.AtHlc = uint64(at)
		cut, err := planItemCut(ctx, e.history, r, true, e.itemKey)
		if err == nil {
			inexact, err = cut.IsInexact(ctx)
		}
		if inexact {
			return nextBoundary(at), true, nil
		}
		// The restore itself reports what the archive lacks.
		if err != nil && !errors.Is(err, history.ErrNotRestorable) && !errors.As(err, new(*archive.DamagedError)) {
			return 0, false, err
		}
	}
	return 0, false, nil
}

// nextExactTime returns 0 if the boundary at is exact. Otherwise it returns the next boundary that is exact,
// as far as the archive shows yet.
func (e exactness) nextExactTime(ctx context.Context, at causal.HLC) (next causal.HLC, err error) {
	for range maxExactTimeSteps {
		until, inexact, err := e.isInexactAt(ctx, max(at, next))
		if err != nil || !inexact {
			return next, err
		}
		next = history.BoundaryAtOrAfter(until) // another node's segment may span this time too
	}
	return next, nil
}

// earlierExactTime returns an exact boundary that directly precedes an inexact period, at or before the
// inexact boundary at. It returns 0 if it finds none. A period can last for days, so it runs an
// exponential search.
func (e exactness) earlierExactTime(ctx context.Context, at causal.HLC) causal.HLC {
	before := func(seconds int) causal.HLC {
		return archive.BoundaryBefore(at.Next().Time().Add(-time.Duration(seconds) * time.Second))
	}
	isInexact := func(seconds int) bool {
		_, inexact, err := e.isInexactAt(ctx, before(seconds))
		return err == nil && inexact // the caller's check of the result meets any error again
	}
	near, far := 0, 1
	for ; isInexact(far); near, far = far, 2*far {
		if far == 1<<maxExactTimeSteps {
			return 0
		}
	}
	for far-near > 1 {
		if middle := (near + far) / 2; isInexact(middle) {
			near = middle
		} else {
			far = middle
		}
	}
	return before(far)
}

// inexactTimeError refuses the inexact boundary at. It names the nearest exact times for which accepts
// returns true; next is the result of nextExactTime. remedy says how to get the inexact state.
func (e exactness) inexactTimeError(
	ctx context.Context, at, next causal.HLC, remedy string, accepts func(causal.HLC) bool,
) error {
	var times []string
	for _, t := range []causal.HLC{e.earlierExactTime(ctx, at), next} {
		if t != 0 && t <= e.history.Frontier && accepts(t) {
			times = append(times, archive.FormatBoundary(t))
		}
	}
	advice := "choose another time"
	if len(times) > 0 {
		advice = "choose the exact time " + strings.Join(times, " or ")
	}
	return fmt.Errorf("the archive has no exact state for %s, so items could have wrong values; %s, or %s: %w",
		archive.FormatBoundary(at), advice, remedy, history.ErrNotRestorable)
}

// allowInexactRemedy is the remedy of inexactTimeError for a restore.
const allowInexactRemedy = "add --allow-inexact"
