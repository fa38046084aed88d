package sim

import (
	"fmt"
	"slices"
	"testing"
)

func TestShrinkRunsEachCandidateOnce(t *testing.T) {
	all := []int{0, 1, 2, 3, 4, 5, 6, 7, 8}
	for _, needed := range [][]int{{}, {4}, {1, 7}, {0, 3, 8}, all} {
		tried := map[string]bool{}
		got := Shrink(all, 100, func(faults []int) bool {
			if tried[fmt.Sprint(faults)] {
				t.Errorf("%v ran twice", faults)
			}
			tried[fmt.Sprint(faults)] = true
			return !slices.ContainsFunc(needed, func(f int) bool { return !slices.Contains(faults, f) })
		})
		if !slices.Equal(got, needed) {
			t.Errorf("got %v, want %v", got, needed)
		}
	}
}

func TestShrinkKeepsItsBudget(t *testing.T) {
	runs := 0
	got := Shrink([]int{0, 1, 2, 3, 4, 5, 6, 7}, 2, func([]int) bool { runs++; return true })
	if want := []int{6, 7}; runs != 2 || !slices.Equal(got, want) {
		t.Errorf("got %v after %d runs, want %v after 2", got, runs, want)
	}
}
