package paxos

import (
	"reflect"
	"slices"
	"testing"
)

// simulate runs one simulation: random steps with faults, and then a fault-free phase. Regardless of the
// state that the faults left, a single proposer must then decide its open instance and the next
// one.
func (w *simulation) simulate() {
	for range numSimSteps {
		if w.step(); w.violation != "" {
			return
		}
	}
	w.drain()
	soleProposer := w.rng.IntN(numSimProposers)
	for i := range w.nodes {
		if i != soleProposer {
			w.nodes[i].proposer = nil
		}
		w.sendDecision(i, soleProposer)
	}
	w.drain()
	for range 2 {
		before := w.nodes[soleProposer].lastDecidedInstance
		for attempt := 0; w.nodes[soleProposer].lastDecidedInstance == before && w.violation == ""; attempt++ {
			if attempt == 3 { // one attempt each to catch up, to learn the ballots and to decide
				w.fail("node %d is alone and does not decide instance %d", soleProposer, before+1)
			}
			w.propose(soleProposer)
			w.drain()
		}
	}
	for i := range w.nodes {
		if n := &w.nodes[i]; w.violation == "" && n.lastDecidedInstance != w.nodes[soleProposer].lastDecidedInstance {
			w.fail("node %d knows of %d instances, node %d of %d",
				i, n.lastDecidedInstance, soleProposer, w.nodes[soleProposer].lastDecidedInstance)
		}
	}
}

// TestRandomSimulation runs at least 100,000 random steps by default. Its counters confirm that the
// runs covered every kind of event.
func TestRandomSimulation(t *testing.T) {
	t.Parallel()
	var sum simStats
	instances := 0
	for seed := range *seedsFlag {
		w := newSimulation(t, allRules(), seed)
		if w.simulate(); w.violation != "" {
			t.Fatalf("seed %d: %s", seed, w.violation)
		}
		instances += len(w.chosen)
		for v, i := reflect.ValueOf(&sum).Elem(), 0; i < v.NumField(); i++ {
			v.Field(i).SetInt(v.Field(i).Int() + reflect.ValueOf(w.stats).Field(i).Int())
		}
	}
	t.Logf("%d steps, %d instances: %+v", *seedsFlag*numSimSteps, instances, sum)
	for v, i := reflect.ValueOf(sum), 0; i < v.NumField(); i++ {
		if v.Field(i).Int() == 0 && *seedsFlag >= defaultSeeds {
			t.Errorf("no %s: the runs prove nothing about it", v.Type().Field(i).Name)
		}
	}
}

// rarelyDetectedRules lists the rules whose absence random runs rarely detect.
// TestExhaustiveDetectsDisabledRules covers them.
var rarelyDetectedRules = []string{"PromiseDurable", "OwnBallotOnce", "SelfFirst"}

// TestRandomDetectsDisabledRules disables each of the other rules, one at a time, and checks that
// some run finds a violation.
func TestRandomDetectsDisabledRules(t *testing.T) {
	for _, name := range ruleNames() {
		if slices.Contains(rarelyDetectedRules, name) {
			continue
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for seed := range uint64(500) {
				w := newSimulation(t, rulesWithout(name), seed)
				if w.simulate(); w.violation != "" {
					t.Logf("seed %d: %s", seed, w.violation)
					return
				}
			}
			t.Error("no run found a violation")
		})
	}
}
