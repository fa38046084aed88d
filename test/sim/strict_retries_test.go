package sim

import (
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/long"
)

// TestStrictRetries runs random faults against a few hot items. All sessions use strict majorities, time out early
// and declare their retries, so the checkers excuse no returned write unless a disk is lost.
func TestStrictRetries(t *testing.T) {
	long.Test(t)
	runPlans(t, plansOf(min(*numSeedsFlag, 40), newStrictRetryPlan))
}

func newStrictRetryPlan(seed uint64) *Plan {
	rng := (&Plan{Seed: seed}).rng("strict retries")
	p := newPlan(seed, planShape{scenario: pick(rng, fixedRing, fixedRing, changingRing)})
	p.NoBackups, p.KeyRotationInterval, p.Sessions = true, time.Hour, nil
	p.Faults = slices.DeleteFunc(p.Faults, Fault.isCorruption)
	p.Buckets = []Bucket{
		{Name: "default", Policy: history.Siblings, N: 3, NumContendedItems: 1},
		{Name: "last", Policy: history.LWW, N: 3, NumContendedItems: 1},
	}
	for _, b := range p.Buckets {
		for i := range 4 {
			p.Sessions = append(p.Sessions, Session{
				Bucket: b.Name, Strict: true, R: 2, W: 2, UseClientLibrary: i == 0, MaxAttempts: 4,
				ThinkTime: p.Duration / 400, Timeout: pick(rng, 100*time.Millisecond, 300*time.Millisecond, time.Second),
				ActionWeights: [numActions]int{update: 8, chainedPut: 4, readThenDelete: 1, deleteBlind: i % 2, resendWrite: 1},
			})
		}
	}
	return withRepairFlag(p)
}
