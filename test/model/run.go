package model

import (
	"math/rand/v2"
	"strings"
)

// Result is the outcome of a run. Problem is the first violation, or empty.
type Result struct {
	Problem string
	Stats   Stats
}

// Run executes a random schedule of 10 to maxSteps+9 steps, heals the partition and checks it.
func Run(r Rules, seed uint64, maxSteps int) Result {
	m, steps := scheduleForSeed(seed, maxSteps)
	return run(r, m, steps, nil)
}

func scheduleForSeed(seed uint64, maxSteps int) (runConfig, []step) {
	rng := rand.New(rand.NewPCG(seed, 7))
	m := newMode(rng)
	return m, newSteps(rng, 10+rng.IntN(maxSteps))
}

func run(r Rules, m runConfig, steps []step, trace func(string)) Result {
	w := newWorld(r, m)
	w.trace = trace
	for _, s := range steps {
		if w.step(s); w.violation != "" {
			return Result{w.violation, w.stats}
		}
	}
	w.heal()
	return Result{w.violation, w.stats}
}

// MinimizedTrace reruns a failing seed, minimizes its schedule and returns a trace of the remaining steps.
func MinimizedTrace(r Rules, seed uint64, maxSteps int) []string {
	m, steps := scheduleForSeed(seed, maxSteps)
	steps = shrink(r, m, steps)
	var lines []string
	run(r, m, steps, func(s string) { lines = append(lines, s) })
	return lines
}

// shrink minimizes a failing schedule. It removes ever smaller runs of steps, down to single ones,
// as long as the same kind of violation occurs.
func shrink(r Rules, m runConfig, steps []step) []step {
	kind := violationKind(run(r, m, steps, nil).Problem)
	if kind == "" {
		return steps
	}
	for again := true; again; {
		again = false
		for size := max(1, len(steps)/2); size >= 1; size /= 2 {
			for i := 0; i+size <= len(steps); {
				less := append(append([]step(nil), steps[:i]...), steps[i+size:]...)
				if violationKind(run(r, m, less, nil).Problem) == kind {
					steps, again = less, true
				} else {
					i++
				}
			}
		}
	}
	return steps
}

func violationKind(problem string) string {
	kind, _, _ := strings.Cut(problem, ":")
	return kind
}
