package history

import (
	"context"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
)

// maxChecksPerPeriod limits the calls of IsInexactAt for one period inside segments.
const maxChecksPerPeriod = 64

// InexactTimes returns the segment boundaries from first through last for which IsInexactAt is true, and
// those that it has left undecided.
func (h *History) InexactTimes(ctx context.Context, first, last causal.HLC) (inexact, undecided archive.Spans, err error) {
	if h, err = h.Covering(ctx, first, last); err != nil {
		return nil, nil, err
	}
	candidates, err := h.insideSegments(ctx, first, last)
	if err != nil {
		return nil, nil, err
	}
	memo := newExactnessMemo()
	for _, span := range candidates {
		for at, checks := span.From, 0; at < span.End; checks++ {
			if checks == maxChecksPerPeriod {
				undecided = append(undecided, archive.Span{From: at, End: span.End})
				break
			}
			at = BoundaryAtOrAfter(at.Next())
			until, isInexact, err := h.isInexactAt(ctx, at, memo)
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
	names := slices.DeleteFunc(slices.Clone(h.logs), func(n archive.Name) bool { return n.From >= last || n.End <= first })
	for l := range h.openLogs(ctx, names) {
		log, err := l.header, l.err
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
