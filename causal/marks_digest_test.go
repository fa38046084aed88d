package causal

import "testing"

// TestDigestCoversInheritance merges the same versions in two orders. The second heir inherits nothing, because
// the first has already dropped their ancestor. Replicas must notice that they differ.
func TestDigestCoversInheritance(t *testing.T) {
	marked := RequestID{1}
	for name, legacy := range map[string]Past{
		"request ID": NewPast(nil, []RequestID{marked}),
		"vector":     NewPast([]Dot{{9, 1}}, nil),
	} {
		ancestor := State{Versions: []Version{{Dot: Dot{1, 2}, RequestID: RequestID{2}, Past: legacy}}}.WithMarks(marked)
		heir := func(a Actor) State {
			return State{Versions: []Version{{Dot: Dot{a, 3}, RequestID: RequestID{byte(a)}, Past: NewPast([]Dot{{1, 2}}, nil)}}}
		}
		a := Merge(Siblings, Merge(Siblings, ancestor, heir(3)), heir(4))
		b := Merge(Siblings, Merge(Siblings, ancestor, heir(4)), heir(3))
		if a.Digest() == b.Digest() {
			t.Errorf("%s: %v and %v have the same digest", name, a, b)
		}
		if Merge(Siblings, a, b).Digest() != Merge(Siblings, b, a).Digest() {
			t.Errorf("%s: the digests differ after a repair", name)
		}
	}
}
