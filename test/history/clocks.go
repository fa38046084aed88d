package history

import "time"

// ClockStep is a period in which a node's clock was off by more than Run.MaxClockSkew. It includes the time for which
// the error can affect earlier promises and later timestamps.
type ClockStep struct {
	From  time.Duration `json:"from"`
	Until time.Duration `json:"until"`
	// Amount is the absolute size of the step.
	Amount time.Duration `json:"amount"`
	// ExceedsMaxOffset reports that two nodes may have differed by more than --max-clock-offset.
	ExceedsMaxOffset bool `json:"exceedsMaxOffset,omitempty"`
}

// Overlaps reports whether the step lasted into the given period.
func (s ClockStep) Overlaps(from, until time.Duration) bool {
	return s.From <= until && from <= s.Until
}

// ClockSkewDuring bounds the difference between any two clocks in a period.
func (r *Run) ClockSkewDuring(from, until time.Duration) time.Duration {
	skew := r.MaxClockSkew
	for _, s := range r.ClockSteps {
		if s.Overlaps(from, until) {
			skew += s.Amount
		}
	}
	return skew
}

// WrongClocksUntil returns the end of the last step beyond the maximum clock offset that overlaps a period, or zero if
// there is none.
func (r *Run) WrongClocksUntil(from, until time.Duration) (end time.Duration) {
	for _, s := range r.ClockSteps {
		if s.ExceedsMaxOffset && s.Overlaps(from, until) {
			end = max(end, s.Until)
		}
	}
	return end
}
