package sim

import "slices"

// Shrink minimizes the fault indexes of a failing plan by removing halves, then quarters and so on (delta
// debugging, Zeller and Hildebrandt 2002). It calls fails once for each candidate, and at most budget times.
// It returns the smallest candidate that failed.
func Shrink(faults []int, budget int, fails func(faults []int) bool) []int {
	var passed [][]int
	for parts := 2; len(faults) > 0; {
		size := (len(faults) + parts - 1) / parts
		smaller := false
		for from := 0; from < len(faults) && !smaller; from += size {
			rest := slices.Concat(faults[:from], faults[min(from+size, len(faults)):])
			if slices.ContainsFunc(passed, func(p []int) bool { return slices.Equal(p, rest) }) {
				continue
			}
			if budget--; budget < 0 {
				return faults
			}
			if smaller = fails(rest); smaller {
				faults = rest
			} else {
				passed = append(passed, rest)
			}
		}
		switch {
		case smaller:
			parts = max(parts-1, 2)
		case size == 1:
			return faults
		default:
			parts = min(2*parts, len(faults))
		}
	}
	return faults
}

// WithFaults returns a copy of the plan that has only the faults with the given indexes.
func (p *Plan) WithFaults(indexes []int) *Plan {
	out := *p
	out.Faults = nil
	for _, i := range indexes {
		out.Faults = append(out.Faults, p.Faults[i])
	}
	return &out
}
