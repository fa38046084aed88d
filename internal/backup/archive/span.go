package archive

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/starling-db/starling/causal"
)

// Span is the half-open time range (From, End]. Both ends are segment boundaries, which are the
// last HLC timestamps of their seconds.
type Span struct{ From, End causal.HLC }

// Spans is a set of times, represented as sorted spans that neither overlap nor adjoin.
type Spans []Span

// AllTime is the set of all times.
var AllTime = Spans{{0, causal.MaxHLC}}

// Union returns the union of the given spans, which may be unsorted, overlapping or empty.
func Union(spans ...Span) (out Spans) {
	spans = slices.DeleteFunc(slices.Clone(spans), func(s Span) bool { return s.From >= s.End })
	slices.SortFunc(spans, func(a, b Span) int { return cmp.Compare(a.From, b.From) })
	for _, s := range spans {
		if last := len(out) - 1; last >= 0 && s.From <= out[last].End {
			out[last].End = max(out[last].End, s.End)
		} else {
			out = append(out, s)
		}
	}
	return out
}

// Intersect returns the intersection of s and o.
func (s Spans) Intersect(o Spans) (out Spans) {
	for i, j := 0, 0; i < len(s) && j < len(o); {
		if overlap := (Span{max(s[i].From, o[j].From), min(s[i].End, o[j].End)}); overlap.From < overlap.End {
			out = append(out, overlap)
		}
		if s[i].End < o[j].End {
			i++
		} else {
			j++
		}
	}
	return out
}

// Subtract returns the times that are in s but not in o.
func (s Spans) Subtract(o Spans) Spans {
	var complement Spans
	from := causal.HLC(0)
	for _, p := range o {
		if from < p.From {
			complement = append(complement, Span{from, p.From})
		}
		from = p.End
	}
	if from < causal.MaxHLC {
		complement = append(complement, Span{from, causal.MaxHLC})
	}
	return s.Intersect(complement)
}

// Contains reports whether p lies entirely within s.
func (s Spans) Contains(p Span) bool {
	return p.From >= p.End || slices.ContainsFunc(s, func(o Span) bool { return o.From <= p.From && p.End <= o.End })
}

// Overlaps reports whether any part of p lies within s.
func (s Spans) Overlaps(p Span) bool {
	return slices.ContainsFunc(s, func(o Span) bool { return o.From < p.End && p.From < o.End })
}

// End returns the end of the last span, or 0 if s is empty.
func (s Spans) End() causal.HLC {
	if len(s) == 0 {
		return 0
	}
	return s[len(s)-1].End
}

// append appends the encoded spans to dst.
//
//	spans = count(varint) (from(8) end(8))*
func (s Spans) append(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(s)))
	for _, p := range s {
		dst = binary.BigEndian.AppendUint64(dst, uint64(p.From))
		dst = binary.BigEndian.AppendUint64(dst, uint64(p.End))
	}
	return dst
}

// spans decodes a sorted list of time ranges, as written by Spans.append.
func (d *decoder) spans() (out Spans) {
	prevEnd := causal.HLC(0)
	for i := range d.listLen(8 + 8) {
		s := Span{causal.HLC(d.uint64()), causal.HLC(d.uint64())}
		if d.err == nil && (s.From >= s.End || i > 0 && s.From <= prevEnd) {
			d.fail("time ranges are not sorted")
		}
		prevEnd = s.End
		out = append(out, s)
	}
	return out
}
