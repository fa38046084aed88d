package paxos

import (
	"reflect"
	"slices"
	"testing"
)

// simulate runs one simulation: random steps with faults, and then a fault-free phase. Regardless of the
// state that the faults left, a single proposer must then decide its open instance and the next
// one.
func (w *run) simulate() {
	for range runSteps {
		if w.step(); w.problem != "" {
			return
		}
	}
	w.drain()
	alone := w.rng.IntN(runProposers)
	for i := range w.nodes {
		if i != alone {
			w.nodes[i].p = nil
		}
		w.sendDecision(i, alone)
	}
	w.drain()
	for range 2 {
		before := w.nodes[alone].known
		for attempt := 0; w.nodes[alone].known == before && w.problem == ""; attempt++ {
			if attempt == 3 { // one attempt each to catch up, to learn the ballots and to decide
				w.fail("node %d is alone and does not decide instance %d", alone, before+1)
			}
			w.propose(alone)
			w.drain()
		}
	}
	for i := range w.nodes {
		if n := &w.nodes[i]; w.problem == "" && n.known != w.nodes[alone].known {
			w.fail("node %d knows of %d instances, node %d of %d", i, n.known, alone, w.nodes[alone].known)
		}
	}
}

// TestRandom runs at least 100,000 random steps by default. Its counters confirm that the runs
// covered every kind of event.
func TestRandom(t *testing.T) {
	t.Parallel()
	var sum runStats
	instances := 0
	for seed := range *seedsFlag {
		w := newRun(t, allRules(), seed)
		if w.simulate(); w.problem != "" {
			t.Fatalf("seed %d: %s", seed, w.problem)
		}
		instances += len(w.chosen)
		for v, i := reflect.ValueOf(&sum).Elem(), 0; i < v.NumField(); i++ {
			v.Field(i).SetInt(v.Field(i).Int() + reflect.ValueOf(w.stats).Field(i).Int())
		}
	}
	t.Logf("%d steps, %d instances: %+v", *seedsFlag*runSteps, instances, sum)
	for v, i := reflect.ValueOf(sum), 0; i < v.NumField(); i++ {
		if v.Field(i).Int() == 0 && *seedsFlag >= defaultSeeds {
			t.Errorf("no %s: the runs prove nothing about it", v.Type().Field(i).Name)
		}
	}
}

// rarelyDetectedRules lists the rules whose absence random runs rarely detect. TestExhaustiveWeakened covers them.
var rarelyDetectedRules = []string{"PromiseDurable", "OwnBallotOnce", "SelfFirst"}

// TestRandomWeakened disables each of the other rules, one at a time, and checks that some run
// finds a violation.
func TestRandomWeakened(t *testing.T) {
	for _, name := range ruleNames() {
		if slices.Contains(rarelyDetectedRules, name) {
			continue
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for seed := range uint64(500) {
				w := newRun(t, without(name), seed)
				if w.simulate(); w.problem != "" {
					t.Logf("seed %d: %s", seed, w.problem)
					return
				}
			}
			t.Error("no run found a violation")
		})
	}
}
