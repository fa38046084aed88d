package causal

import (
	"testing"

	"github.com/starling-db/starling/test/fake/invariantstest"
)

func TestInvariantsOfMerge(t *testing.T) {
	first := Version{Dot: Dot{Actor: 7, HLC: 1}}
	second := Version{Dot: Dot{Actor: 7, HLC: 2}, Past: NewPast([]Dot{first.Dot}, nil)}
	for want, versions := range map[string][]Version{"not sorted": {second, first}, "not concurrent": {first, second}} {
		invariantstest.WantViolation(t, want, func() { Merge(Siblings, State{Versions: versions}, State{}) })
	}
}
