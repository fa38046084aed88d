package causal

import "github.com/starling-db/starling/internal/base/invariants"

// maxAssertedVersions limits assertCanonical, which compares all pairs of versions.
const maxAssertedVersions = 8

// assertCanonical checks that the versions are sorted by dot, and that none replaces another.
func assertCanonical(vs []Version) {
	vs = vs[:min(len(vs), maxAssertedVersions)]
	for i := range vs {
		for j := range i {
			earlier, later := &vs[j], &vs[i]
			if earlier.Dot.Compare(later.Dot) >= 0 {
				invariants.Failf("versions %v and %v are not sorted", earlier.Dot, later.Dot)
			}
			if later.Replaces(earlier) || earlier.Replaces(later) {
				invariants.Failf("siblings %v and %v are not concurrent", earlier.Dot, later.Dot)
			}
		}
	}
}
