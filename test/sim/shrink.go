package sim

import (
	"fmt"
	"slices"
)

// FailureRate counts the failures in repeated runs of one plan. Results vary because goroutine
// scheduling is not deterministic.
type FailureRate struct {
	Runs, Failed int
}

func (r FailureRate) String() string { return fmt.Sprintf("%d of %d runs", r.Failed, r.Runs) }

// MeasureFailureRate runs a plan the given number of times and counts the runs with violations.
func MeasureFailureRate(p *Plan, times int, run func(*Plan) *Result) (r FailureRate) {
	for range times {
		r.Runs++
		if len(run(p).Violations) > 0 {
			r.Failed++
		}
	}
	return r
}

// Shrink minimizes the faults of a failing plan by removing halves, then quarters and so on (delta
// debugging, Zeller and Hildebrandt 2002). Failures are not deterministic, so each candidate runs
// up to tries times. budget limits the total number of runs. Shrink returns the smallest plan that
// failed.
func Shrink(p *Plan, tries, budget int, run func(*Plan) *Result) *Plan {
	fails := func(faults []Fault) bool {
		shorter := *p
		shorter.Faults = faults
		for range tries {
			if budget == 0 {
				return false
			}
			budget--
			if len(run(&shorter).Violations) > 0 {
				return true
			}
		}
		return false
	}
	smallest := p.Faults
	for parts := 2; len(smallest) > 0 && budget > 0; {
		size := (len(smallest) + parts - 1) / parts
		smaller := false
		for from := 0; from < len(smallest); from += size {
			rest := slices.Concat(smallest[:from], smallest[min(from+size, len(smallest)):])
			if fails(rest) {
				smallest, smaller = rest, true
				break
			}
		}
		switch {
		case smaller:
			parts = max(parts-1, 2)
		case size == 1:
			budget = 0
		default:
			parts = min(2*parts, len(smallest))
		}
	}
	out := *p
	out.Faults = smallest
	return &out
}

// KeepFaults keeps only the faults with the given indexes; see FaultIndexes.
func (p *Plan) KeepFaults(numbers []int) {
	var kept []Fault
	for _, n := range numbers {
		if n >= 0 && n < len(p.Faults) {
			kept = append(kept, p.Faults[n])
		}
	}
	p.Faults = kept
}

// FaultIndexes returns the indexes of p's faults in the plan that it was shrunk from.
func (p *Plan) FaultIndexes(original *Plan) []int {
	var out []int
	for _, f := range p.Faults {
		out = append(out, slices.IndexFunc(original.Faults, func(w Fault) bool { return w.String() == f.String() }))
	}
	return out
}
