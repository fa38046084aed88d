package maintenance

import (
	"maps"
	"testing"
)

// TestPruneKeepsCompleteBackups checks that an outage with provisional backups outlasts the retention period
// without costing the last complete backups or their log.
func TestPruneKeepsCompleteBackups(t *testing.T) {
	w := newClusterSim(t, 1, 40)
	w.outageStart = tickEnd(w.currentTick)
	for range 60 {
		w.advanceTick()
	}
	a, at := w.openArchive(w.backend), tickEnd(w.currentTick-5)
	want, err := restoreAt(t.Context(), w.backend, at)
	must(t, err)
	_, err = prune(t.Context(), a, day)
	must(t, err)
	remaining, err := a.buildInventory(t.Context(), clusterFolder)
	must(t, err)
	numProvisional := 0
	for _, o := range remaining.fullBackups {
		if o.Provisional {
			numProvisional++
			must(t, remaining.store.Delete(t.Context(), o.Path()))
		}
	}
	if numProvisional == 0 {
		t.Error("the prune kept no provisional backup")
	}
	got, err := restoreAt(t.Context(), w.backend, at)
	must(t, err)
	if !maps.Equal(got, want) {
		t.Errorf("the complete backups restore %v, want %v", got, want)
	}
}
