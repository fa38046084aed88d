package register

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/starling-db/starling/causal"
)

// randomSteps returns the steps of a random run. Each run has its own weights, so that many are free of a given fault.
func (m *standingModel) randomSteps(r *rand.Rand) (steps []func()) {
	add := func(minWeight, maxWeight int, step func()) {
		steps = append(steps, slices.Repeat([]func(){step}, max(0, minWeight+r.IntN(maxWeight-minWeight+1)))...)
	}
	member := func() int { members := m.members(); return members[r.IntN(len(members))] }
	owner := func() int { return m.owners[r.IntN(len(m.owners))] }
	add(2, 8, func() { m.now++ })
	add(1, 3, func() {
		p := m.propose([]Decision{Apply, Apply, Apply, Refuse}[r.IntN(4)], causal.HLC(r.IntN(maxOffset+1)))
		for i := 0; i < 6 && p.Kind == Prepare; i++ {
			m.deliver(p, member())
		}
	})
	add(1, 4, func() {
		if n := len(m.proposals); n > 0 {
			m.deliver(m.proposals[n-1-r.IntN(min(n, 3))], member())
		}
	})
	add(-1, 8, func() {
		m.beginRound(m.now-causal.HLC(r.IntN(2)), r.IntN(4*len(m.nodes)))
		m.continueRound(1 + r.IntN(60))
	})
	add(-1, 2, func() { m.nodes[member()].merge(&m.nodes[owner()]) })
	add(-1, 1, func() { m.writeBack(member(), member()) })
	add(0, 2, func() { m.nodes[member()].sync() })
	add(-2, 1, func() { m.restart(member()) })
	add(-4, 1, func() { m.settler = Settler{} })
	add(-1, 1, func() { m.loseDisk(owner()) })
	add(2, 4, func() {
		for _, i := range m.owners {
			m.rebuild(i)
		}
	})
	add(-1, 1, func() { m.beginRebalance(r.Perm(len(m.nodes))[:[]int{3, 3, 3, 3, 1, 2, 4, 5}[r.IntN(8)]]...) })
	add(2, 4, func() {
		for range 12 {
			m.stream(member(), owner())
		}
		m.commit()
	})
	add(-4, 1, m.abort)
	add(-1, 2, func() { m.handOver(member(), r.IntN(len(m.nodes))) })
	add(-6, 1, func() { m.acceptLoss(owner()) })
	return steps
}

// runStandingModel takes random steps until a value is lost, and returns the final state.
func runStandingModel(seed uint64, bug plantedBug) *standingModel {
	r, m := rand.New(rand.NewPCG(seed, 2)), newStandingModel(bug, 0, 1, 2)
	steps := m.randomSteps(r)
	for i := 0; i < 100 && !m.hasLostValue; i++ {
		steps[r.IntN(len(steps))]()
		m.readAll()
	}
	return m
}

func TestStandingLosesNoValue(t *testing.T) {
	numSettledReads := 0
	for seed := *firstSeedFlag; seed < *firstSeedFlag+4**seedsFlag; seed++ {
		m := runStandingModel(seed, noBug)
		if numSettledReads += m.numSettledReads; m.hasLostValue {
			t.Fatalf("seed %d: a value that was read is lost", seed)
		}
	}
	if numSettledReads < int(*seedsFlag)/4 {
		t.Errorf("only %d reads depended on the settled time", numSettledReads)
	}
}

func TestRandomRunsDetectShortcuts(t *testing.T) {
	for _, bug := range []plantedBug{settledAtLowWatermark, settledAtGCThreshold} {
		seed := uint64(0)
		for !runStandingModel(seed, bug).hasLostValue {
			if seed++; seed == 20_000 {
				t.Fatalf("not detected: %s", bug)
			}
		}
	}
}

// fork leaves a value on the given minority, and returns a later write that has been prepared without seeing it.
func (m *standingModel) fork(minority ...int) *proposal {
	first := m.propose(Apply, 0)
	m.deliver(first, m.owners[:len(m.owners)/2+1]...)
	m.deliver(first, minority...)
	m.now++
	second := m.propose(Apply, 0)
	m.deliver(second, m.owners[len(m.owners)/2:]...)
	return second
}

func (m *standingModel) runRound(t causal.HLC, uninformed ...int) {
	m.beginRound(t, uninformed...)
	m.continueRound(100)
	m.readAll()
}

// rebalance moves the item to the owners next. All of them but the last stream from the given sources.
func (m *standingModel) rebalance(next []int, sources ...int) {
	m.beginRebalance(next...)
	for _, i := range next[:len(next)-1] {
		m.stream(i, sources...)
	}
	m.commit()
	m.readAll()
}

func (m *standingModel) write(quorum ...int) {
	m.now++
	p := m.propose(Apply, 0)
	m.deliver(p, quorum...)
	m.deliver(p, quorum...)
}

// Each rule has a schedule that loses a value only without that rule.
func TestEachRuleOfStandingIsNeeded(t *testing.T) {
	backToBackRounds := func(m *standingModel) {
		late := m.fork(0)
		m.runRound(1)
		m.runRound(1)
		m.deliver(late, 1, 2)
	}
	for bug, schedule := range map[plantedBug]func(*standingModel){
		settledAtLowWatermark: backToBackRounds,
		settledAtGCThreshold:  backToBackRounds,
		roundIgnoresLoss: func(m *standingModel) {
			lost := m.fork(0)
			m.runRound(1)
			m.runRound(1)
			m.deliver(lost, 2)
			m.now = 5
			heir := m.propose(Apply, 0)
			m.deliver(heir, 2, 0)
			m.loseDisk(2)
			m.rebuild(2)
			m.runRound(4)
			m.deliver(heir, 0, 1)
		},
		roundIgnoresRemoved: func(m *standingModel) {
			m.deliver(m.fork(0), 2)
			m.rebalance([]int{0, 1, 3}, 0, 1)
			m.stream(3, 0, 1)
			m.now = 5
			m.runRound(m.now)
			m.now = 8
			m.runRound(m.now, 3)
			m.handOver(3, 2)
			m.write(3, 0)
		},
		newOwnerKeepsVotes: func(m *standingModel) {
			m.deliver(m.fork(0), 2)
			m.rebalance([]int{0, 3, 2}, 0, 1)
			m.write(2, 3)
		},
		shrinkingKeepsVotes: func(m *standingModel) {
			m.owners = []int{0, 1, 2, 3, 4}
			m.deliver(m.fork(0, 1), 2)
			m.rebalance([]int{0, 1, 2}, 0, 1, 3)
			m.write(2, 0)
		},
	} {
		for _, planted := range []plantedBug{noBug, bug} {
			m := newStandingModel(planted, 0, 1, 2)
			schedule(m)
			if m.readAll(); m.hasLostValue != (planted == bug) || m.lastRead == nil {
				t.Errorf("the schedule for %q with the bug %q: lost a value: %t; read one: %t", bug, planted, m.hasLostValue, m.lastRead != nil)
			}
		}
	}
}

func TestSettlerAdvancesEveryRound(t *testing.T) {
	var s Settler
	var got []causal.HLC
	for time := causal.HLC(100); time <= 500; time += 100 {
		got = append(got, s.OnRound(Round{Time: time, End: time + 10, GCThreshold: max(time, 200) - 200}))
	}
	if want := []causal.HLC{0, 0, 200, 300, 400}; !slices.Equal(got, want) {
		t.Errorf("the settled times are %v, want %v", got, want)
	}
}
