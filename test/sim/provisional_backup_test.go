package sim

import (
	"flag"
	"testing"
	"time"

	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/long"
)

var provisionalSeedsFlag = flag.Int("provisional-seeds", 4, "how many seeds TestProvisionalBackupSeeds runs")

// TestProvisionalBackupSeeds enables backups after a node has died for good, and checks the restores.
func TestProvisionalBackupSeeds(t *testing.T) {
	long.Test(t)
	all := runPlans(t, plansOf(*provisionalSeedsFlag, newProvisionalPlan))
	minimums{
		seeds:   1,
		judged:  map[string]int{restoreChecker: 2, restoredPrefix + "durable": 20, restoredPrefix + "lww": 5},
		reached: map[string]int{pathProvisionalRestore: 2},
	}.check(t, all)
}

func newProvisionalPlan(seed uint64) *Plan {
	p := newPlan(seed, planShape{})
	p.BackupsAfterDeath = true
	rng := p.rng("provisional")
	p.Nodes, p.Transactions = pick(rng, 3, 4, 5), seed%4 == 0
	p.Duration, p.Sessions, p.Faults = pick(rng, 20*time.Second, 50*time.Second), nil, nil
	// At the longer interval, only the backup itself repairs what the dead node had hints for.
	p.RepairInterval = pick(rng, 10*time.Second, time.Hour, time.Hour)
	p.Buckets = []Bucket{
		{Name: "default", Policy: history.Siblings, N: 3, NumContendedItems: 6},
		{Name: "last", Policy: history.LWW, N: 3, NumContendedItems: 6},
	}
	p.generateSessions(rng)
	for i := range p.Sessions {
		s := &p.Sessions[i]
		s.W, s.ThinkTime = max(s.W, 2), 2*s.ThinkTime
	}
	// No read repairs these writes, and their hints die with their coordinator.
	p.Sessions = append(p.Sessions, Session{
		Bucket: "default", Strict: true, R: 2, W: 2, Nodes: p.victimFirst()[:1], Until: 10 * time.Second,
		ThinkTime: 50 * time.Millisecond, Timeout: 300 * time.Millisecond, MaxAttempts: 1,
		ActionWeights: [numActions]int{freshPut: 1},
	})
	for range rng.IntN(4) {
		f := p.randomFault(rng, pick(rng, Crash, Isolate, Pause), rng.IntN(p.Nodes))
		f.At = time.Duration(rng.Int64N(int64(p.Duration)))
		p.Faults = append(p.Faults, f)
	}
	return p
}
