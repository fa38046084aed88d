//go:build unix

package leasecmd

import "testing"

func TestProcessThatOutlivesLeaseIsAnError(t *testing.T) {
	j := job{commandEnded: true}
	if err := j.outcome("nightly", nil); err != nil {
		t.Errorf("without survivors: %v", err)
	}
	j.unkilledPIDs = []int{42}
	if j.outcome("nightly", nil) == nil {
		t.Error("lease run succeeds although a process still runs")
	}
}
