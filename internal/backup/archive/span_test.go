package archive

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/starling-db/starling/causal"
)

// coveredInstants reports, for each timestamp below 40, whether spans covers it.
func coveredInstants(spans Spans) (out [40]bool) {
	for h := range out {
		out[h] = slices.ContainsFunc(spans, func(s Span) bool { return int(s.From) < h && h <= int(s.End) })
	}
	return out
}

func randomSpans(rng *rand.Rand) (out []Span) {
	for range rng.IntN(5) {
		out = append(out, Span{causal.HLC(rng.IntN(40)), causal.HLC(rng.IntN(40))}) // may be inverted
	}
	return out
}

// TestSpanSetOperations checks the span operations against explicit sets of timestamps.
func TestSpanSetOperations(t *testing.T) {
	rng := rand.New(rand.NewPCG(5, 5))
	for range 3000 {
		some, others := randomSpans(rng), randomSpans(rng)
		a, b := Union(some...), Union(others...)
		inA, inB := coveredInstants(some), coveredInstants(others)
		both, either, without := coveredInstants(a.Intersect(b)), coveredInstants(Union(append(a, b...)...)), coveredInstants(a.Subtract(b))
		for h := range inA {
			if both[h] != (inA[h] && inB[h]) || either[h] != (inA[h] || inB[h]) || without[h] != (inA[h] && !inB[h]) {
				t.Fatalf("%v and %v at %d: both %t, either %t, without %t", a, b, h, both[h], either[h], without[h])
			}
		}
		p := Span{causal.HLC(rng.IntN(40)), causal.HLC(rng.IntN(40))}
		all, overlaps := true, false
		for h := p.From + 1; h <= p.End && h < 40; h++ {
			all, overlaps = all && inA[h], overlaps || inA[h]
		}
		if a.Contains(p) != all || p.From < p.End && a.Overlaps(p) != overlaps {
			t.Fatalf("%v and %v: Contains = %t, Overlaps = %t", a, p, a.Contains(p), a.Overlaps(p))
		}
		for i := range a {
			if a[i].From >= a[i].End || i > 0 && a[i].From <= a[i-1].End {
				t.Fatalf("%v are not in order", a)
			}
		}
	}
	if (Spans{}).End() != 0 || AllTime.End() != causal.MaxHLC || !AllTime.Contains(Span{0, causal.MaxHLC}) || len(AllTime.Subtract(AllTime)) > 0 {
		t.Error("wrong result for empty Spans or AllTime")
	}
}
