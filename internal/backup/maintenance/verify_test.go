package maintenance

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/test/long"
)

func spansContain(s archive.Spans, h causal.HLC) bool {
	return s.Contains(archive.Span{From: h.Boundary(), End: h})
}

func mustVerify(t *testing.T, w *clusterSim, m *faultyStore) *Report {
	t.Helper()
	r, err := w.openArchive(m).Verify(t.Context(), clusterFolder, 1)
	must(t, err)
	return r
}

// TestVerifyReportsRestorableTimes compares the report of Verify with actual restores, before and
// after a prune.
func TestVerifyReportsRestorableTimes(t *testing.T) {
	for seed := range uint64(long.Rounds(20)) {
		w := newClusterSim(t, seed+50, 80)
		for _, pruned := range []bool{false, true} {
			if pruned {
				must(t, w.openArchive(w.backend).SetRule(t.Context(), clusterFolder,
					NamedRule{DailyRuleName, archive.RetentionRule{Kind: archive.RetainDaily, Count: 5}}))
				_, err := prune(t.Context(), w.openArchive(w.backend), 2*day)
				must(t, err)
			}
			r := mustVerify(t, w, w.backend)
			if len(r.Problems) > 0 || r.ClusterName != "shop" || r.NumObjects < 100 && !pruned ||
				r.Bytes < 100*int64(r.NumObjects) {
				t.Errorf("seed %d, pruned %t: %+v", seed, pruned, r)
			}
			for i, got := range w.restoreSampledTicks(w.backend) {
				if i%sampleInterval == 0 && spansContain(r.RestorableTimes, tickEnd(i)) != (got != nil) {
					t.Errorf("seed %d, pruned %t, tick %d: restored %v, but Verify reports %v as restorable",
						seed, pruned, i, got, r.RestorableTimes)
				}
			}
		}
	}
}

// newRecoveredSim returns a simulation in which a restore began to fill all buckets at the given time.
func newRecoveredSim(t *testing.T, seed uint64, started causal.HLC) *clusterSim {
	w := newClusterSim(t, seed, 0)
	w.buckets = w.buckets[:1]
	w.buckets[0].RestoreStartedAt = started
	return w
}

// After a disaster recovery, all buckets stem from restores. The first, middle and last second of each listed
// range must be restorable, and a restore point must be refused before them.
func TestVerifyAfterRecoveryListsOnlyRestorableTimes(t *testing.T) {
	for seed := range uint64(long.Rounds(10)) {
		w := newRecoveredSim(t, seed, tickEnd(0)-1)
		for range 70 {
			w.advanceTick()
		}
		for _, pruned := range []bool{false, true} {
			a := w.openArchive(w.backend)
			if pruned {
				_, err := prune(t.Context(), a, day)
				must(t, err)
			}
			r := mustVerify(t, w, w.backend)
			if len(r.Problems) > 0 || len(r.RestorableTimes) == 0 {
				t.Fatalf("seed %d, pruned %t: %+v", seed, pruned, r)
			}
			for _, span := range r.RestorableTimes {
				first, last := TimeRange(span)
				for _, at := range []time.Time{first, first.Add(last.Sub(first) / 2), last} {
					if _, err := restoreAt(t.Context(), w.backend, archive.BoundaryBefore(at)); err != nil {
						t.Errorf("seed %d, pruned %t: %v is listed, but: %v", seed, pruned, at, err)
					}
				}
			}
			early := archive.RetentionRule{Kind: archive.RetainPoint, At: boundaryMinus(tickEnd(0), -time.Second)}
			if err := a.SetRule(t.Context(), clusterFolder, NamedRule{"early", early}); !errors.Is(err, history.ErrNotRestorable) {
				t.Errorf("seed %d, pruned %t: a restore point before the first full backup: %v", seed, pruned, err)
			}
		}
	}
}

func TestVerifyListsNoTimeWhileAllBucketsAreBeingRestored(t *testing.T) {
	w := newRecoveredSim(t, 1, tickEnd(0)+1)
	w.buckets[0].Restoring = true
	for range 3 {
		w.advanceTick()
	}
	if r := mustVerify(t, w, w.backend); len(w.buckets) > 1 || len(r.RestorableTimes) > 0 || len(r.RestoringTimes) == 0 ||
		len(r.Problems) > 0 {
		t.Errorf("%d buckets: %+v", len(w.buckets), r)
	}
	point := NamedRule{"during", archive.RetentionRule{Kind: archive.RetainPoint, At: tickEnd(1)}}
	if err := w.openArchive(w.backend).SetRule(t.Context(), clusterFolder, point); !errors.Is(err, history.ErrNotRestorable) {
		t.Errorf("a restore point during the restore: %v", err)
	}
}

func TestVerifyFindsLossOfEntireLog(t *testing.T) {
	w := newClusterSim(t, 1, 10)
	for _, kind := range []string{"/log/", "/base/"} {
		for _, name := range w.backend.Names() {
			if strings.Contains(name, kind) {
				w.backend.remove(name)
			}
		}
		if r := mustVerify(t, w, w.backend); len(r.RestorableTimes) > 0 || len(r.Problems) != 1 {
			t.Errorf("without %s: %+v", kind, r)
		}
	}
}

// TestVerifyFindsMissingObjects removes objects, and checks that the times still reported as
// restorable give the same results as before.
func TestVerifyFindsMissingObjects(t *testing.T) {
	lost := 0
	rounds := long.Rounds(40)
	for seed := range uint64(rounds) {
		w := newClusterSim(t, 3*seed, 80) // without packs
		rng := rand.New(rand.NewPCG(seed, 3))
		before := w.restoreSampledTicks(w.backend)
		m := w.backend.clone()
		names := slices.DeleteFunc(m.Names(), func(name string) bool { return !strings.Contains(name, "/log/") })
		// The loss of a process's last objects is not detected, so remove one from the middle.
		removeIndex := len(names) / 4
		for !hasConsecutiveNeighbors(names, removeIndex) {
			removeIndex += 1 + rng.IntN(3)
		}
		m.remove(names[removeIndex])
		r := mustVerify(t, w, m)
		n, _ := archive.ParseName(strings.TrimPrefix(names[removeIndex], clusterFolder+"/"))
		if want := fmt.Sprintf("log/%x/%016x: log segment %d is missing",
			n.Node, n.ProcessID, n.SeqNum); len(r.Problems) != 1 || r.Problems[0].Description != want {
			t.Fatalf("seed %d: %+v, want %q", seed, r.Problems, want)
		}
		for i, got := range w.restoreSampledTicks(m) {
			if i%sampleInterval == 0 && spansContain(r.RestorableTimes, tickEnd(i)) && !maps.Equal(got, before[i]) {
				t.Errorf("seed %d, tick %d: %v, want %v", seed, i, got, before[i])
			}
			if spansContain(r.Problems[0].UnrestorableTimes, tickEnd(i)) {
				lost++
			}
		}
	}
	if lost == 0 || lost > 40*rounds {
		t.Errorf("%d ticks are lost for %d objects", lost, rounds)
	}
}

// hasConsecutiveNeighbors reports whether the previous and next objects belong to the same process
// and have adjacent numbers.
func hasConsecutiveNeighbors(names []string, i int) bool {
	var numbers [3]archive.Name
	for j := range numbers {
		numbers[j], _ = archive.ParseName(strings.TrimPrefix(names[i+j-1], clusterFolder+"/"))
	}
	return numbers[0].ProcessID == numbers[1].ProcessID && numbers[1].ProcessID == numbers[2].ProcessID &&
		numbers[0].SeqNum+1 == numbers[1].SeqNum && numbers[1].SeqNum+1 == numbers[2].SeqNum
}

// TestVerifyFindsDamage corrupts one byte in the header or the data of one object of each kind.
func TestVerifyFindsDamage(t *testing.T) {
	w := newClusterSim(t, 90, 60)
	before := w.restoreSampledTicks(w.backend)
	for _, kind := range []string{"/log/", "/base/", "/cluster/"} {
		for _, head := range []bool{true, false} {
			m := w.backend.clone()
			name, objects := "", m.contentsByName()
			for _, n := range m.Names() {
				if strings.Contains(n, kind) && (name == "" || len(objects[n]) > len(objects[name])) {
					name = n
				}
			}
			object := []byte(objects[name])
			offset := len(object) - 1
			if head {
				offset = 25
			}
			object[offset] ^= 1
			m.put(name, object)
			r := mustVerify(t, w, m)
			if len(r.Problems) != 1 ||
				!strings.Contains(r.Problems[0].Description,
					strings.TrimPrefix(name, clusterFolder+"/")+" is corrupt") {
				t.Fatalf("%s, head %t: %+v", kind, head, r.Problems)
			}
			if lost := len(r.Problems[0].UnrestorableTimes) > 0; lost != (kind != "/base/") {
				t.Errorf("%s: unrestorable times = %v", kind, r.Problems[0].UnrestorableTimes)
			}
			heads, err := w.openArchive(m).Verify(t.Context(), clusterFolder, 0)
			must(t, err)
			if found := len(heads.Problems) > 0; found != (head || kind == "/cluster/") {
				t.Errorf("%s, head %t: verifying only headers: %+v", kind, head, heads.Problems)
			}
			m.remove(name) // a restore aborts on a damaged object
			for i, got := range w.restoreSampledTicks(m) {
				if i%sampleInterval == 0 && spansContain(r.RestorableTimes, tickEnd(i)) && !maps.Equal(got, before[i]) {
					t.Errorf("%s, tick %d: %v, want %v", kind, i, got, before[i])
				}
			}
		}
	}
}

func TestVerifySamplesData(t *testing.T) {
	for _, share := range []float64{0, 0.25, 1} {
		picked, err := newSampler(rand.NewChaCha8([32]byte{1}), share)
		must(t, err)
		count := 0
		for i := range 4000 {
			if picked(fmt.Sprint("log/", i)) {
				count++
			}
		}
		if want := int(4000 * share); max(count-want, want-count) > 200 || share == 0 && count > 0 || share == 1 && count < 4000 {
			t.Errorf("%d of 4000, want %d", count, want)
		}
	}
}
