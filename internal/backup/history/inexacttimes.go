package history

import (
	"context"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
)

// maxChecksPerPeriod limits the calls of IsInexactAt for one period inside segments. Each can read those segments.
const maxChecksPerPeriod = 64

// InexactTimes returns the segment boundaries from first through last for which IsInexactAt is true, and
// those that it has left undecided.
func (h *History) InexactTimes(ctx context.Context, first, last causal.HLC) (inexact, undecided archive.Spans, err error) {
	candidates, err := h.insideSegments(ctx, first, last)
	if err != nil {
		return nil, nil, err
	}
	for _, span := range candidates {
		for at, checks := span.From, 0; at < span.End; checks++ {
			if checks == maxChecksPerPeriod {
				undecided = append(undecided, archive.Span{From: at, End: span.End})
				break
			}
			at = BoundaryAtOrAfter(at.Next())
			until, isInexact, err := h.IsInexactAt(ctx, at)
			if err != nil {
				return nil, nil, err
			}
			if isInexact {
				found := archive.Span{From: at.Boundary(), End: min(max(at, until.Boundary()), last)}
				inexact, at = archive.Union(append(inexact, found)...), found.End
			}
		}
	}
	return inexact, undecided, nil
}

// insideSegments returns the boundaries from first through last that lie inside a segment with items.
func (h *History) insideSegments(ctx context.Context, first, last causal.HLC) (inside archive.Spans, err error) {
	for _, n := range h.logs {
		if n.From >= last || n.End <= first {
			continue
		}
		log, _, err := h.openLog(ctx, n)
		if fallback := h.withoutPack(err); fallback != nil {
			return fallback.insideSegments(ctx, first, last)
		}
		if isDamaged(err) {
			continue // it is a gap
		} else if err != nil {
			return nil, err
		}
		for _, s := range log.Segments {
			span := archive.Span{From: max(s.From, first.Boundary()), End: min(s.End.Boundary(), last)}
			if span.From < span.End && s.BlockCounts != [archive.NumSections]int{} {
				inside = archive.Union(append(inside, span)...)
			}
		}
	}
	return inside, nil
}
