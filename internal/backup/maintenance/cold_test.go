package maintenance

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/test/long"
)

// freeze moves the selected log objects, full backups and cluster metadata to cold storage, and
// returns their names. A clone of m has no cold objects.
func (m *faultyStore) freeze(selected func(Object) bool) map[string]bool {
	cold, all := make(map[string]bool), new(inventory)
	for _, name := range m.Names() {
		all.add(store.Entry{Name: strings.TrimPrefix(name, clusterFolder+"/")})
	}
	for _, objects := range [][]Object{all.logs, all.fullBackups, all.metadata} {
		for _, o := range objects {
			if selected(o) {
				cold[clusterFolder+"/"+o.Path()] = true
			}
		}
	}
	m.SetFailureHook(func(operation, name string) error {
		if err := m.intercept(operation, name); err != nil || operation != "read" || !cold[name] {
			return err
		}
		return store.ErrCold
	})
	return cold
}

func dataUntil(tick int) func(Object) bool {
	return func(o Object) bool { return o.Kind != kindMetadata && o.End <= tickEnd(tick) }
}

func TestColdObjectsAffectOnlyTheirTimes(t *testing.T) {
	var coldTimes, restorableTimes int
	for seed := range uint64(long.Rounds(20)) {
		w := newClusterSim(t, seed, 100)
		before := w.restoreSampledTicks(w.backend)
		cold := w.backend.freeze(dataUntil(40))
		clear(w.backend.wasRead)
		r, err := w.openArchive(w.backend).Verify(t.Context(), clusterFolder, 1)
		must(t, err)
		// Nothing reads the originals of a readable pack.
		maps.DeleteFunc(cold, func(name string, _ bool) bool { return !w.backend.wasRead[name] })
		if len(r.Problems) > 0 || len(r.ColdObjects) != len(cold) {
			t.Errorf("seed %d: %d of %d cold objects, problems %v", seed, len(r.ColdObjects), len(cold), r.Problems)
		}
		for i, want := range before {
			if want == nil {
				continue
			}
			point := archive.Span{From: tickEnd(i).Boundary(), End: tickEnd(i)}
			got, err := restoreAt(t.Context(), w.backend, tickEnd(i))
			if r.RestorableTimes.Contains(point) != (err == nil) || r.ColdTimes.Contains(point) != (err != nil) {
				t.Errorf("seed %d, tick %d: the report disagrees with the restore's result %v", seed, i, err)
			}
			if err == nil && !maps.Equal(got, want) {
				t.Errorf("seed %d, tick %d: restored %v, want %v", seed, i, got, want)
			}
			if err != nil && (!errors.Is(err, history.ErrNotRestorable) || !strings.Contains(err.Error(), "cold storage")) {
				t.Errorf("seed %d, tick %d: the plan does not name a cold object: %v", seed, i, err)
			}
			if err != nil {
				coldTimes++
			} else if len(cold) > 0 {
				restorableTimes++
			}
		}
	}
	if coldTimes == 0 || restorableTimes == 0 {
		t.Errorf("archives with cold objects had %d cold and %d restorable times, want some of each", coldTimes, restorableTimes)
	}
}

func TestColdLogIsNotSearched(t *testing.T) {
	w := newClusterSim(t, 3, 200)
	numRead := func() int {
		clear(w.backend.wasRead)
		_, err := history.Read(t.Context(), w.backend.store().Sub(clusterFolder), testKey)
		must(t, err)
		return len(w.backend.wasRead)
	}
	before := numRead()
	w.backend.freeze(dataUntil(180))
	if after := numRead(); after > before {
		t.Errorf("requested %d objects, but %d without cold ones", after, before)
	}
}

// TestPruneKeepsWhatColdTimesNeed prunes beside cold objects, retrieves them, and restores.
func TestPruneKeepsWhatColdTimesNeed(t *testing.T) {
	for seed := range uint64(max(8, long.Rounds(20))) {
		w, rng := newClusterSim(t, seed, 100), rand.New(rand.NewPCG(seed, 3))
		policy := randomPolicy(w, rng).setRules(t, w.openArchive(w.backend))
		before := w.restoreSampledTicks(w.backend)
		if seed%2 == 0 {
			_, err := prune(t.Context(), w.openArchive(w.backend), policy.retention+day)
			must(t, err)
		}
		until, oneIn := tickEnd(30+rng.IntN(70)), 1+rng.IntN(3)
		w.backend.freeze(func(o Object) bool { return o.End <= until && rng.IntN(oneIn) == 0 })
		_, err := prune(t.Context(), w.openArchive(w.backend), policy.retention)
		must(t, err)
		checkRestoresAfterPrune(t, fmt.Sprint("seed ", seed), policy, before, w.restoreSampledTicks(w.backend.clone()))
	}
}

func TestPruneDeletesExpiredColdObjects(t *testing.T) {
	w := newClusterSim(t, 5, 120)
	cold := w.backend.freeze(func(o Object) bool { return o.End <= tickEnd(30) })
	_, err := prune(t.Context(), w.openArchive(w.backend), day)
	must(t, err)
	for _, name := range w.backend.Names() {
		if cold[name] {
			t.Errorf("%s was kept", name)
		}
	}
}

func TestEntirelyColdArchiveIsAProblem(t *testing.T) {
	w := newClusterSim(t, 1, 60)
	w.backend.freeze(dataUntil(60))
	a := w.openArchive(w.backend)
	r, err := a.Verify(t.Context(), clusterFolder, 1)
	must(t, err)
	if !strings.Contains(fmt.Sprint(r.Problems), "cold storage") {
		t.Errorf("problems: %v", r.Problems)
	}
	p, err := prune(t.Context(), a, day)
	must(t, err)
	if !strings.Contains(p.BlockedReason, "cold storage") {
		t.Errorf("the prune is blocked by %q", p.BlockedReason)
	}
}

func TestCopyWithColdObjects(t *testing.T) {
	w, second := newClusterSim(t, 1, 100), newFaultyStore()
	copyFrom := func(m *faultyStore) error {
		a := w.openArchive(m)
		to, err := a.OpenCopyDestination(t.Context(), second.store())
		must(t, err)
		_, err = a.Copy(t.Context(), to, clusterFolder)
		return err
	}
	before, frozen := w.restoreSampledTicks(w.backend), w.backend.clone()
	frozen.freeze(dataUntil(40))
	must(t, copyFrom(frozen))
	checkRestoresAfterPrune(t, "cold source", retentionPolicy{retention: day}, before, w.restoreSampledTicks(second))
	must(t, copyFrom(w.backend))
	all := retentionPolicy{retention: 100 * day}
	checkRestoresAfterPrune(t, "retrieved source", all, before, w.restoreSampledTicks(second))

	w.advanceTick()
	_, err := prune(t.Context(), w.openArchive(w.backend), day)
	must(t, err)
	second.freeze(dataUntil(100))
	if err := copyFrom(w.backend); !history.IsCold(err) {
		t.Errorf("copying to a cold destination: %v", err)
	}
	checkRestoresAfterPrune(t, "cold destination", all, before, w.restoreSampledTicks(second.clone()))
}

func TestColdMarkerAndRule(t *testing.T) {
	w := newClusterSim(t, 5, 120)
	o := w.openArchive(w.backend).opts
	rule := NamedRule{"pin", archive.RetentionRule{Kind: archive.RetainPoint, At: tickEnd(100)}}
	cold := []string{archive.MarkerName}
	w.backend.SetFailureHook(func(operation, name string) error {
		if operation == "read" && slices.ContainsFunc(cold, func(c string) bool { return strings.HasSuffix(name, c) }) {
			return store.ErrCold
		}
		return nil
	})
	a, err := Open(t.Context(), o)
	must(t, err)
	must(t, a.SetRule(t.Context(), clusterFolder, rule))
	_, err = prune(t.Context(), a, day)
	must(t, err)
	o.Key[0]++
	if _, err := Open(t.Context(), o); !errors.Is(err, archive.ErrWrongKey) {
		t.Errorf("opening with another key: %v", err)
	}

	cold = append(cold, archive.RetentionPrefix+rule.Name)
	r, err := a.Verify(t.Context(), clusterFolder, 1)
	must(t, err)
	if len(r.Problems) != 1 || len(r.RestorableTimes) == 0 {
		t.Errorf("problems %v, restorable times %v", r.Problems, r.RestorableTimes)
	}
	if _, err := prune(t.Context(), a, day); !history.IsCold(err) {
		t.Errorf("pruning without knowing a rule: %v", err)
	}
	cold = []string{""}
	if _, err := Open(t.Context(), o); !errors.Is(err, store.ErrCold) {
		t.Errorf("opening when nothing can confirm the key: %v", err)
	}
}

// A node that returns long after a switch writes a note that spans its whole absence.
func TestLateSwitchNoteHidesNoLoss(t *testing.T) {
	w := newClusterSim(t, 5, 120)
	a := w.openArchive(w.backend)
	for node, end := range []int{5, 110} {
		sw := archive.Switch{Node: [16]byte{15: byte(200 + node)}, Span: archive.Span{From: tickEnd(0), End: tickEnd(end)}}
		must(t, a.writeNote(t.Context(), w.backend.store().Sub(clusterFolder), testKey.SwitchName(sw), nil))
	}
	for _, name := range w.backend.Names() {
		n, _ := archive.ParseName(strings.TrimPrefix(name, clusterFolder+"/"))
		if n.Kind == archive.KindLog && n.From < tickEnd(50) && tickEnd(50) <= n.End {
			must(t, w.backend.store().Delete(t.Context(), name))
		}
	}
	r, err := a.Verify(t.Context(), clusterFolder, 1)
	must(t, err)
	if !strings.Contains(fmt.Sprint(r.Problems), "log/") {
		t.Errorf("the lost log is not among the problems %v", r.Problems)
	}
}
