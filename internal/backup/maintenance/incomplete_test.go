package maintenance

import (
	"maps"
	"strings"
	"testing"

	"github.com/starling-db/starling/internal/backup/archive"
)

// If a node's log has been missing for longer than the retention period, prune must keep the last
// times that can be restored.
func TestPruneCountsFromTheLastRestorableTime(t *testing.T) {
	w := newClusterSim(t, 93, 100)
	for _, name := range w.backend.Names() {
		n, _ := archive.ParseName(strings.TrimPrefix(name, clusterFolder+"/"))
		if n.Kind == archive.KindLog && n.Node == w.nodes[0].id && n.End > tickEnd(50) {
			w.backend.remove(name)
		}
	}
	for _, name := range w.backend.Names() { // recent full backups would bridge the gap
		if n, _ := archive.ParseName(strings.TrimPrefix(name, clusterFolder+"/")); n.Kind == archive.KindFullBackup &&
			n.End > tickEnd(50) {
			w.backend.remove(name)
		}
	}
	before := w.restoreSampledTicks(w.backend)
	p, err := w.openArchive(w.backend).PlanPrune(t.Context(), clusterFolder, 2*day)
	must(t, err)
	if p.LatestRestorable > tickEnd(50) || len(p.Problems) == 0 || len(p.UnneededLogs) == 0 {
		t.Fatalf("latest %v, problems %v, %d log objects to delete",
			p.LatestRestorable, p.Problems, len(p.UnneededLogs))
	}
	_, err = p.Apply(t.Context())
	must(t, err)
	for i, got := range w.restoreSampledTicks(w.backend) {
		if i >= 28 && !maps.Equal(got, before[i]) || i == 40 && got == nil {
			t.Errorf("tick %d: %v, want %v", i, got, before[i])
		}
	}
	if r := mustVerify(t, w, w.backend); len(r.Problems) == 0 {
		t.Error("prune has hidden the gap")
	}
}
