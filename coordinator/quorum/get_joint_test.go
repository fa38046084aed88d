package quorum

import (
	"fmt"
	"slices"
	"testing"

	"github.com/starling-db/starling/test/long"
)

// TestGetJointExhaustive is TestGetExhaustive for two owner sets that are disjoint, overlapping,
// equal or of different sizes. It covers every R per set and every set of unreachable owners, with
// no fallbacks or one per unreachable owner. It uses at most five replicas, injects fewer faults in
// the larger cases, and skips some cases in a quick run.
func TestGetJointExhaustive(t *testing.T) {
	type walk struct {
		jointOwners
		bounds getBounds
	}
	free := getBounds{maxDigests: 3, maxSlow: unlimited, maxFailures: unlimited, pastVerdict: true, unusualEvents: true}
	plain := getBounds{maxDigests: 2, maxSlow: unlimited, maxFailures: unlimited, pastVerdict: true}
	walks := []walk{
		{jointOwners{1, 0, 0}, free}, {jointOwners{0, 1, 1}, free}, {jointOwners{1, 0, 1}, free}, {jointOwners{1, 1, 0}, free}, {jointOwners{2, 0, 0}, plain},
		{jointOwners{1, 1, 1}, plain}, {jointOwners{1, 0, 2}, plain}, {jointOwners{2, 0, 1}, plain},
		{jointOwners{2, 1, 1}, getBounds{maxDigests: 2, maxSlow: 1, maxFailures: 1, pastVerdict: true}},
		{jointOwners{0, 2, 2}, getBounds{maxDigests: 2, maxSlow: 0, maxFailures: unlimited, pastVerdict: true}},
		{jointOwners{1, 2, 2}, getBounds{maxDigests: 2, maxSlow: 0, maxFailures: 0, pastVerdict: true}},
	}
	switch {
	case *exhaustive:
		walks = []walk{
			{jointOwners{1, 1, 1}, free}, {jointOwners{0, 2, 2}, free}, {jointOwners{2, 1, 1}, plain},
			{jointOwners{1, 2, 2}, getBounds{maxDigests: 2, maxSlow: 1, maxFailures: 1, pastVerdict: true}},
			{jointOwners{0, 3, 3}, getBounds{maxDigests: 2, maxSlow: 1, maxFailures: 1, pastVerdict: true}},
		}
	case !long.Enabled():
		walks = append(walks[:7],
			walk{jointOwners{2, 1, 1}, getBounds{maxDigests: 2, maxSlow: 0, maxFailures: 1, pastVerdict: true}})
	}
	for _, w := range walks {
		t.Run(fmt.Sprintf("%v %+v", w.jointOwners, w.bounds), func(t *testing.T) {
			t.Parallel()
			plans, states := 0, 0
			for mask := range 1 << w.numOwners() {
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
	const maxCandidates = 5
	var ownerOf []int // per candidate, the owner that it represents
	for owner := range m.numOwners() {
		if mask.Has(owner) && len(ownerOf) < maxCandidates {
			ownerOf = append(ownerOf, owner)
		}
	}
	if !sloppy {
		slices.Reverse(ownerOf) // the nearest owners are not always in both sets
	}
	owners := len(ownerOf)
	for owner := range m.numOwners() {
		if !mask.Has(owner) && sloppy && len(ownerOf) < min(maxCandidates, m.numOwners()) {
			ownerOf = append(ownerOf, owner)
		}
	}
	if sloppy && len(ownerOf) == owners {
		return nil // identical to the strict plans
	}
	var plans []GetPlan
	for base := 1; base <= m.both+m.baseOnly; base++ {
		for next := 1; next <= m.both+m.nextOnly; next++ {
			plan := GetPlan{NumCandidates: len(ownerOf), NumOwners: owners, OwnerSets: m.jointOwnerSets(base, next)}
			for i := range plan.OwnerSets {
				setOwners := plan.OwnerSets[i].Replicas
				plan.OwnerSets[i].Replicas = 0
				for replica, owner := range ownerOf {
					if setOwners.Has(owner) {
						plan.OwnerSets[i].Replicas = plan.OwnerSets[i].Replicas.With(replica)
					}
				}
			}
			plans = append(plans, plan)
		}
	}
	return plans
}
