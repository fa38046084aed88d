package maintenance

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
)

// simWithAccessCopies simulates 60 ticks and archives an access copy (a snapshot of users and permissions)
// at each of the given ticks. It also returns the object names of the copies.
func simWithAccessCopies(t *testing.T, ticks ...int) (w *clusterSim, names []string) {
	w = newClusterSim(t, 3, 60)
	for _, tick := range ticks {
		name := archive.AccessName{At: tickEnd(tick), Fingerprint: 1}
		object, size, err := testKey.SealAccess(name, w, []byte("users"))
		must(t, err)
		must(t, w.backend.store().Create(t.Context(), clusterFolder+"/"+name.String(), object, size))
		names = append(names, name.String())
	}
	return w, names
}

// openWithAccessCopies opens an archive whose cluster metadata refers to the given access copies,
// round-robin.
func (w *clusterSim) openWithAccessCopies(m *faultyStore, names []string) *Archive {
	a := w.openArchive(m)
	next := make(chan string, len(names))
	for _, name := range names {
		next <- name
	}
	a.opts.ParseMetadata = func(document []byte) (Metadata, error) {
		meta, err := parseMetadata(document)
		meta.AccessCopy = <-next
		next <- meta.AccessCopy
		return meta, err
	}
	return a
}

func wantProblems(t *testing.T, a *Archive, want ...string) {
	t.Helper()
	r, err := a.Verify(t.Context(), clusterFolder, 0)
	must(t, err)
	if !slices.EqualFunc(r.Problems, want, func(p Problem, text string) bool { return strings.Contains(p.Description, text) }) {
		t.Errorf("the problems are %v, want %q", r.Problems, want)
	}
}

func TestVerifyAndCopyReportAccessCopies(t *testing.T) {
	w, names := simWithAccessCopies(t, 10, 20, 30)
	a := w.openWithAccessCopies(w.backend, names[2:])
	wantProblems(t, a)
	w.backend.MutateObject(clusterFolder+"/"+names[0], func(b []byte) []byte { return b[:len(b)-1] })
	w.backend.MutateObject(clusterFolder+"/"+names[2], func([]byte) []byte { return nil })
	wantProblems(t, a, names[0], names[2]+" is missing")

	place := newFaultyStore()
	to, err := a.OpenCopyDestination(t.Context(), place.store())
	must(t, err)
	copied, err := a.Copy(t.Context(), to, clusterFolder)
	must(t, err)
	if len(copied.Skipped) != 1 || copied.Skipped[names[0]] == nil {
		t.Errorf("the copy omits %v, want only the damaged %s", copied.Skipped, names[0])
	}
	o, err := history.Open(t.Context(), to.opts.Store.Sub(clusterFolder), testKey, names[1])
	must(t, err)
	if contents, err := o.ReadAccess(); err != nil || string(contents) != "users" {
		t.Errorf("the copied object contains %q (error %v), want %q", contents, err, "users")
	}
}

func TestPruneKeepsNeededAccessCopies(t *testing.T) {
	w, names := simWithAccessCopies(t, 2, 4, 6, 58)
	w.backend.now = tickEnd(61).Time()
	a := w.openWithAccessCopies(w.backend, names[:1])
	p, err := a.PlanPrune(t.Context(), clusterFolder, 24*time.Hour)
	must(t, err)
	_, err = p.Apply(t.Context())
	must(t, err)
	var left []string
	for _, name := range w.backend.Names() {
		if name = strings.TrimPrefix(name, clusterFolder+"/"); strings.HasPrefix(name, archive.AccessPrefix) {
			left = append(left, name)
		}
	}
	if !slices.Equal(left, names[2:]) {
		t.Errorf("prune left %v, want %v", left, names[2:])
	}
	wantProblems(t, a) // a pruned copy is not missing
}
