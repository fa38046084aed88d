package maintenance

import "testing"

// In this archive, a node's first segment after a crash spans tick 36. Only the headers of packed objects
// prove that the tick is exact nevertheless.
func TestPruneAndCopyKeepTimesExact(t *testing.T) {
	const tick = 36
	w := newClusterSim(t, 31, 60)
	retentionPolicy{restorePointTicks: []int{tick}}.setRules(t, w.openArchive(w.backend))
	wantExact := func(what string, m *faultyStore) {
		t.Helper()
		if got, err := restoreAt(t.Context(), m, tickEnd(tick)); err != nil || got["vague"] != "" {
			t.Errorf("%s: inexact until %q, %v", what, got["vague"], err)
		}
	}
	wantExact("original", w.backend)
	to := newFaultyStore()
	to.now = w.backend.now
	_, err := w.copyTo(to)
	must(t, err)
	wantExact("copy", to)
	_, err = prune(t.Context(), w.openArchive(w.backend), 0)
	must(t, err)
	wantExact("pruned", w.backend)
}
