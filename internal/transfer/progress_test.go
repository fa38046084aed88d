package transfer

import (
	"testing"
	"time"
)

func TestStreamProgressAfterAbort(t *testing.T) {
	mv := NewMover(MoverOptions{})
	mv.streamingEpoch.Store(1)
	mv.plannedEpoch.Store(1)
	tasks := make([]Task, 3)
	mv.streamer.stats.begin(tasks, time.Time{})
	mv.streamer.stats.recordComplete(tasks[0].Transfer)
	if p := mv.StreamProgress(); p.PlannedRanges != 3 || p.CompletedRanges != 1 {
		t.Errorf("while streaming: %d of %d ranges are done, want 1 of 3", p.CompletedRanges, p.PlannedRanges)
	}
	mv.plannedEpoch.Store(2)
	if p := mv.StreamProgress(); p.PlannedRanges != 0 || p.CompletedRanges != 0 {
		t.Errorf("after the abort: %d of %d ranges are done, want 0 of 0", p.CompletedRanges, p.PlannedRanges)
	}
}
