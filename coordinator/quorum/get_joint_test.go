package quorum

import (
	"fmt"
	"slices"
	"testing"
)

// TestGetJointExhaustive is TestGetExhaustive for two owner sets that are disjoint, overlapping,
// equal or of different sizes. It covers every R per set and every set of unreachable owners, with
// no fallbacks or one per unreachable owner. It uses at most five replicas, injects fewer faults in
// the larger cases, and skips some cases with -short.
func TestGetJointExhaustive(t *testing.T) {
	type walk struct {
		jointOwners
		bounds getBounds
	}
	free := getBounds{digests: 3, late: unlimited, failures: unlimited, after: true, unusualEvents: true}
	plain := getBounds{digests: 2, late: unlimited, failures: unlimited, after: true}
	walks := []walk{
		{jointOwners{1, 0, 0}, free}, {jointOwners{0, 1, 1}, free}, {jointOwners{1, 0, 1}, free}, {jointOwners{1, 1, 0}, free}, {jointOwners{2, 0, 0}, plain},
		{jointOwners{1, 1, 1}, plain}, {jointOwners{1, 0, 2}, plain}, {jointOwners{2, 0, 1}, plain},
		{jointOwners{2, 1, 1}, getBounds{digests: 2, late: 1, failures: 1, after: true}},
		{jointOwners{0, 2, 2}, getBounds{digests: 2, late: 0, failures: unlimited, after: true}},
		{jointOwners{1, 2, 2}, getBounds{digests: 2, late: 0, failures: 0, after: true}},
	}
	switch {
	case *exhaustive:
		walks = []walk{
			{jointOwners{1, 1, 1}, free}, {jointOwners{0, 2, 2}, free}, {jointOwners{2, 1, 1}, plain},
			{jointOwners{1, 2, 2}, getBounds{digests: 2, late: 1, failures: 1, after: true}},
			{jointOwners{0, 3, 3}, getBounds{digests: 2, late: 1, failures: 1, after: true}},
		}
	case testing.Short():
		walks = append(walks[:7], walk{jointOwners{2, 1, 1}, getBounds{digests: 2, late: 0, failures: 1, after: true}})
	}
	for _, w := range walks {
		t.Run(fmt.Sprintf("%v %+v", w.jointOwners, w.bounds), func(t *testing.T) {
			t.Parallel()
			plans, states := 0, 0
			for mask := range 1 << w.owners() {
				for _, sloppy := range []bool{false, true} {
					for _, plan := range w.getPlans(ReplicaSet(mask), sloppy) {
						states += exploreGet(t, w.bounds, plan)
						plans++
					}
				}
			}
			t.Logf("%d plans, %d states", plans, states)
		})
	}
}

// getPlans returns the plans in which the owners in mask are reachable. If sloppy is set, a fallback
// replaces each other owner, up to a limit of five candidates.
func (m jointOwners) getPlans(mask ReplicaSet, sloppy bool) []GetPlan {
	const room = 5
	var standFor []int // per candidate, the owner that it represents
	for owner := range m.owners() {
		if mask.Has(owner) && len(standFor) < room {
			standFor = append(standFor, owner)
		}
	}
	if !sloppy {
		slices.Reverse(standFor) // the nearest owners are not always in both sets
	}
	owners := len(standFor)
	for owner := range m.owners() {
		if !mask.Has(owner) && sloppy && len(standFor) < min(room, m.owners()) {
			standFor = append(standFor, owner)
		}
	}
	if sloppy && len(standFor) == owners {
		return nil // identical to the strict plans
	}
	var plans []GetPlan
	for base := 1; base <= m.both+m.base; base++ {
		for next := 1; next <= m.both+m.next; next++ {
			plan := GetPlan{NumCandidates: len(standFor), NumOwners: owners, OwnerSets: m.jointOwnerSets(base, next)}
			for i := range plan.OwnerSets {
				of := plan.OwnerSets[i].Replicas
				plan.OwnerSets[i].Replicas = 0
				for place, owner := range standFor {
					if of.Has(owner) {
						plan.OwnerSets[i].Replicas = plan.OwnerSets[i].Replicas.With(place)
					}
				}
			}
			plans = append(plans, plan)
		}
	}
	return plans
}
