package maintenance

import (
	"maps"
	"slices"
	"testing"

	"github.com/starling-db/starling/internal/backup/archive"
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

// The newest complete backup stays even if no known bucket needs it, and a provisional one does not take its place.
func TestPruneKeepsNewestCompleteBackup(t *testing.T) {
	w := newClusterSim(t, 1, 20)
	w.outageStart = tickEnd(w.currentTick)
	for range 60 {
		w.advanceTick()
	}
	s, err := w.openArchive(w.backend).buildInventory(t.Context(), clusterFolder)
	must(t, err)
	s.latestRestorable = tickEnd(w.currentTick)
	whole := &archive.FullBackupHeader{Ranges: []archive.Range{{LastLeaf: archive.NumLeaves - 1}}}
	p := &PrunePlan{inventory: s, objectsToKeep: &requiredObjects{fullBackups: make([]bool, len(s.fullBackups))}}
	p.selectUnneeded(slices.Repeat([]*archive.FullBackupHeader{whole}, len(s.fullBackups)))
	newest := slices.IndexFunc(s.fullBackups, func(o Object) bool { return !o.Provisional })
	if got, want := p.UnneededFullBackups[0].Name, s.fullBackups[newest+1].Name; got != want {
		t.Errorf("the newest backup that a prune deletes is %v, want %v", got, want)
	}
}
