package maintenance

import (
	"context"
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

const day = 24 * time.Hour

// retentionPolicy describes the times that must remain restorable after a prune.
type retentionPolicy struct {
	retention         time.Duration
	restorePointTicks []int // ticks
	numDailyPoints    int
}

func randomPolicy(w *clusterSim, rng *rand.Rand) (out retentionPolicy) {
	out.retention = time.Duration(rng.IntN(6)) * day
	for range rng.IntN(3) {
		out.restorePointTicks = append(out.restorePointTicks,
			(w.currentTick/4+rng.IntN(w.currentTick/2))/sampleInterval*sampleInterval)
	}
	out.numDailyPoints = rng.IntN(2) * rng.IntN(8)
	return out
}

// retains reports whether a tick must remain restorable. It is an oracle, independent of the
// package's implementation.
func (w retentionPolicy) retains(now, targetTick int) bool {
	perDay := int(day / tickDuration)
	if targetTick >= now-int(max(w.retention, day)/tickDuration) || slices.Contains(w.restorePointTicks, targetTick) {
		return true
	}
	return targetTick%perDay == 0 && targetTick > now-w.numDailyPoints*perDay
}

// setRules stores the policy's retention rules in the archive. It returns the policy without the
// restore points that were rejected as unrestorable.
func (w retentionPolicy) setRules(t *testing.T, a *Archive) retentionPolicy {
	var points []int
	for i, targetTick := range w.restorePointTicks {
		k := NamedRule{fmt.Sprintf("point-%d", i), archive.RetentionRule{
			Kind: archive.RetainPoint, At: tickEnd(targetTick),
		}}
		if err := a.SetRule(t.Context(), clusterFolder, k); err == nil {
			points = append(points, targetTick)
		}
	}
	w.restorePointTicks = points
	if w.numDailyPoints > 0 {
		must(t, a.SetRule(t.Context(), clusterFolder, NamedRule{DailyRuleName,
			archive.RetentionRule{Kind: archive.RetainDaily, Count: w.numDailyPoints}}))
	}
	return w
}

// checkRestoresAfterPrune checks restores after a prune against restores before it. A retained time
// must give the same result; any other time must give the same result or fail.
func checkRestoresAfterPrune(t *testing.T, what string, w retentionPolicy, before, after []map[string]string) {
	t.Helper()
	for i, was := range before {
		if got := after[i]; !maps.Equal(got, was) && (got != nil || w.retains(len(before)-1, i)) {
			t.Fatalf("%s: %+v: tick %d of %d restores %v, want %v", what, w, i, len(before)-1, got, was)
		}
	}
}

func prune(ctx context.Context, a *Archive, retention time.Duration) (*PrunePlan, error) {
	p, err := a.PlanPrune(ctx, clusterFolder, retention)
	if err == nil {
		_, err = p.Apply(ctx)
	}
	return p, err
}

// TestPrunePreservesRetainedTimes prunes random archives, interrupts the prune at a random point,
// and runs it again.
func TestPrunePreservesRetainedTimes(t *testing.T) {
	seeds, deleted := uint64(long.Rounds(40)), 0
	for seed := range seeds {
		w := newClusterSim(t, seed, 100)
		rng := rand.New(rand.NewPCG(seed, 2))
		policy := randomPolicy(w, rng).setRules(t, w.openArchive(w.backend))
		before := w.restoreSampledTicks(w.backend)
		broken := w.backend.clone()
		plan, err := w.openArchive(broken).PlanPrune(t.Context(), clusterFolder, policy.retention)
		must(t, err)
		all := len(plan.UnneededFullBackups) + len(plan.UnneededLogs) + len(plan.UnneededMetadata)
		deleted += all
		for range 2 {
			broken.numChanges, broken.crashAtChange = 0, 1+rng.IntN(all+1)
			if _, err := prune(t.Context(), w.openArchive(broken), policy.retention); !errors.Is(err, errCrashed) &&
				broken.numChanges >= broken.crashAtChange {
				t.Errorf("an interrupted prune returned %v, want errCrashed", err)
			}
			broken.crashAtChange = 0
			checkRestoresAfterPrune(t, fmt.Sprintf("seed %d, broken", seed), policy,
				before, w.restoreSampledTicks(broken))
		}
		_, err = prune(t.Context(), w.openArchive(broken), policy.retention)
		must(t, err)
		checkRestoresAfterPrune(t, fmt.Sprintf("seed %d, in the end", seed), policy,
			before, w.restoreSampledTicks(broken))
		again, err := w.openArchive(broken).PlanPrune(t.Context(), clusterFolder, policy.retention)
		if err != nil || len(again.UnneededFullBackups)+len(again.UnneededLogs)+len(again.UnneededMetadata) > 0 {
			t.Errorf("seed %d: a second prune finds %d, %d, %d more, %v", seed, len(again.UnneededFullBackups),
				len(again.UnneededLogs), len(again.UnneededMetadata), err)
		}
	}
	if deleted < 50*int(seeds) {
		t.Errorf("only %d objects were deleted", deleted)
	}
}

// TestPruneWithACrashAtEachDelete simulates a crash at each create or delete of a prune.
func TestPruneWithACrashAtEachDelete(t *testing.T) {
	long.Test(t)
	w := newClusterSim(t, 3, 50)
	policy := retentionPolicy{retention: day, restorePointTicks: []int{12}}.setRules(t, w.openArchive(w.backend))
	before := w.restoreSampledTicks(w.backend)
	for at := 1; ; at++ {
		m := w.backend.clone()
		m.crashAtChange = at
		_, err := prune(t.Context(), w.openArchive(m), policy.retention)
		checkRestoresAfterPrune(t, fmt.Sprintf("change %d", at), policy, before, w.restoreSampledTicks(m))
		if err == nil {
			if at < 15 {
				t.Errorf("only %d changes", at-1)
			}
			return
		}
		if !errors.Is(err, errCrashed) {
			t.Fatal(err)
		}
	}
}

// TestPruneDeletesUnneededObjects bounds the number of objects that survive a prune although no
// restore reads them.
func TestPruneDeletesUnneededObjects(t *testing.T) {
	w := newClusterSim(t, 5, 160)
	p, err := prune(t.Context(), w.openArchive(w.backend), 2*day)
	must(t, err)
	w.backend.wasRead = make(map[string]bool)
	for i := range w.currentTick + 1 {
		if tickEnd(i) >= p.RetainedFrom {
			if _, err := restoreAt(t.Context(), w.backend, tickEnd(i)); err != nil &&
				!errors.Is(err, history.ErrNotRestorable) {
				t.Fatal(err)
			}
		}
	}
	var unread []string
	for _, name := range w.backend.Names() {
		if n, ok := archive.ParseName(strings.TrimPrefix(name, clusterFolder+"/")); ok &&
			n.End <= tickEnd(w.currentTick-int(day/tickDuration)) && !w.backend.wasRead[name] {
			unread = append(unread, name)
		}
	}
	// A few objects per node are kept to prove that none is missing, and the log is kept from the
	// minimum low watermark of all full backups.
	if len(unread) > 3*numNodes {
		t.Errorf("%d objects remain, and %d are never read by a restore: %q",
			len(w.backend.Names()), len(unread), unread)
	}
}

// A restore to a point reads the following minute, to find the linearizable writes that were rejected.
func TestPruneKeepsTheMinuteAfterARestorePoint(t *testing.T) {
	w := newClusterSim(t, 7, 100)
	policy := retentionPolicy{restorePointTicks: []int{30, 40, 50}}.setRules(t, w.openArchive(w.backend))
	p, err := prune(t.Context(), w.openArchive(w.backend), 0)
	must(t, err)
	if len(policy.restorePointTicks) == 0 || p.RetainedFrom <= tickEnd(51) {
		t.Fatalf("the points %v do not precede the retained period", policy.restorePointTicks)
	}
	for _, tick := range policy.restorePointTicks {
		minute := archive.Span{From: tickEnd(tick), End: boundaryMinus(tickEnd(tick), -time.Minute)}
		if !p.objectsToKeep.logSpans.Contains(minute) {
			t.Errorf("the minute after tick %d is not kept", tick)
		}
	}
}

func TestPruneSparesTheLastDay(t *testing.T) {
	w := newClusterSim(t, 7, 100)
	for _, retention := range []time.Duration{0, -day, time.Minute} {
		p, err := w.openArchive(w.backend).PlanPrune(t.Context(), clusterFolder, retention)
		must(t, err)
		if len(p.UnneededLogs) == 0 || p.RetainedFrom != boundaryMinus(p.LatestRestorable, day) {
			t.Errorf("%v: retained from %s, %d log objects to delete", retention, archive.FormatBoundary(p.RetainedFrom),
				len(p.UnneededLogs))
		}
		for _, o := range slices.Concat(p.UnneededFullBackups, p.UnneededLogs, p.UnneededMetadata) {
			if o.End > tickEnd(w.currentTick-int(day/tickDuration)) {
				t.Errorf("%v: %s would be deleted", retention, o.Path())
			}
		}
	}
	// Recently uploaded objects are kept, regardless of the time range that they cover.
	w.backend.modTime = w.backend.now.Add(-time.Hour)
	if p, err := w.openArchive(w.backend).PlanPrune(t.Context(), clusterFolder, 0); err != nil ||
		len(p.UnneededFullBackups)+len(p.UnneededLogs)+len(p.UnneededMetadata) > 0 {
		t.Errorf("%+v, %v", p, err)
	}
}

// TestPruneKeepsNewestFullBackups checks that prune keeps the newest full backup of each token
// range, even if that backup is two days old and the metadata lists none of its buckets.
func TestPruneKeepsNewestFullBackups(t *testing.T) {
	w := newClusterSim(t, 12, 100)
	newest := make(map[int]archive.Name) // by token range
	a := w.openArchive(w.backend)
	a.opts.ParseMetadata = func([]byte) (Metadata, error) {
		return Metadata{
			Buckets: []Bucket{{ID: 99, CreatedAt: tickEnd(w.currentTick - 1), DroppedAt: causal.MaxHLC}},
		}, nil
	}
	for _, name := range w.backend.Names() {
		n, ok := archive.ParseName(strings.TrimPrefix(name, clusterFolder+"/"))
		if !ok || n.Kind != archive.KindFullBackup {
			continue
		}
		if n.End > tickEnd(w.currentTick-2*int(day/tickDuration)) {
			w.backend.remove(name)
			continue
		}
		o, err := history.Open(t.Context(), a.opts.Store.Sub(clusterFolder), testKey, n.String())
		must(t, err)
		b, err := o.FullBackupHeader()
		must(t, err)
		for _, r := range b.Ranges {
			if tokenRange := int(r.FirstLeaf) * numTokenRanges / archive.NumLeaves; n.End > newest[tokenRange].End {
				newest[tokenRange] = n
			}
		}
	}
	p, err := prune(t.Context(), a, 0)
	if err != nil || len(p.UnneededFullBackups) == 0 {
		t.Errorf("%d full backups were deleted, %v", len(p.UnneededFullBackups), err)
	}
	for tokenRange := range numTokenRanges {
		if !slices.Contains(w.backend.Names(), clusterFolder+"/"+newest[tokenRange].String()) {
			t.Errorf("the newest full backup of token range %d was deleted: %s", tokenRange, newest[tokenRange])
		}
	}
}

// TestPruneOfInactiveArchive checks that an archive that no longer receives uploads keeps its
// last retention period indefinitely.
func TestPruneOfInactiveArchive(t *testing.T) {
	w := newClusterSim(t, 8, 100)
	before := w.restoreSampledTicks(w.backend)
	w.backend.now = w.backend.now.Add(365 * day)
	_, err := prune(t.Context(), w.openArchive(w.backend), 3*day)
	must(t, err)
	checkRestoresAfterPrune(t, "a year later", retentionPolicy{retention: 3 * day},
		before, w.restoreSampledTicks(w.backend))
}

func TestPruneWithMissingPrerequisites(t *testing.T) {
	w := newClusterSim(t, 9, 100)
	for what, damage := range map[string]func(m *faultyStore, name string){
		"no full backup": func(m *faultyStore, name string) {
			if strings.Contains(name, "/base/") {
				m.remove(name)
			}
		},
		"the archived cluster metadata is corrupt": func(m *faultyStore, name string) {
			if strings.Contains(name, "/cluster/") {
				m.MutateObject(name, func(b []byte) []byte { return b[:10] })
			}
		},
		"does not yet cover any point in time": func(m *faultyStore, name string) {
			if strings.Contains(name, "/cluster/") {
				m.remove(name)
			}
		},
	} {
		m := w.backend.clone()
		for _, name := range m.Names() {
			damage(m, name)
		}
		p, err := w.openArchive(m).PlanPrune(t.Context(), clusterFolder, day)
		must(t, err)
		if !strings.Contains(p.BlockedReason, what) ||
			len(p.UnneededFullBackups)+len(p.UnneededLogs)+len(p.UnneededMetadata) > 0 {
			t.Errorf("%s: %+v", what, p)
		}
		count := len(m.Names())
		if _, err := p.Apply(t.Context()); err != nil || len(m.Names()) != count {
			t.Errorf("%s: %d objects of %d are left, %v", what, len(m.Names()), count, err)
		}
	}
	a := w.openArchive(w.backend)
	a.opts.ParseMetadata = func([]byte) (Metadata, error) { return Metadata{}, nil }
	if p, err := a.PlanPrune(t.Context(), clusterFolder, day); err != nil ||
		!strings.Contains(p.BlockedReason, "lists no buckets") {
		t.Errorf("without buckets: %+v, %v", p, err)
	}
}

// TestPruneSkipsUnreadableObjects checks that prune deletes neither damaged objects nor objects of
// unknown kinds.
func TestPruneSkipsUnreadableObjects(t *testing.T) {
	w := newClusterSim(t, 10, 100)
	p, err := w.openArchive(w.backend).PlanPrune(t.Context(), clusterFolder, day)
	must(t, err)
	damaged := []string{
		clusterFolder + "/" + p.UnneededLogs[3].Path(), clusterFolder + "/" + p.UnneededFullBackups[0].Path(),
	}
	damage := func(b []byte) []byte { return append([]byte{99}, b[1:]...) }
	for _, name := range damaged {
		w.backend.MutateObject(name, damage)
	}
	foreign := []string{
		clusterFolder + "/pack/old", clusterFolder + "/log/old",
		clusterFolder + "/" + archive.CoveragePrefix + "1.bak", "other/log/old",
		"lost+found",
	}
	for _, name := range foreign {
		w.backend.put(name, []byte{})
	}
	// Planning finds both damaged objects. It reads the log object's header because that object is
	// the last one before a restart.
	if p, err = w.openArchive(w.backend).PlanPrune(t.Context(), clusterFolder, day); err != nil || len(p.Damaged) != 2 {
		t.Fatalf("%v, %v", p.Damaged, err)
	}
	// Only Apply can discover damage that occurs after planning.
	late := clusterFolder + "/" + p.UnneededLogs[len(p.UnneededLogs)-1].Path()
	w.backend.MutateObject(late, damage)
	damaged = append(damaged, late)
	left, err := p.Apply(t.Context())
	if err != nil || left != 2 { // the plan lists both log objects, but not the full backup
		t.Errorf("Apply skipped %d objects, want 2: %v", left, err)
	}
	for _, name := range append(damaged, foreign...) {
		if !slices.Contains(w.backend.Names(), name) {
			t.Errorf("%s is gone", name)
		}
	}
}

// TestPruneDeletesPackedOriginals checks that prune deletes the log objects that a pack contains,
// unless the pack is unreadable.
func TestPruneDeletesPackedOriginals(t *testing.T) {
	w := newClusterSim(t, 13, 100)
	unneeded := func() []string {
		p, err := w.openArchive(w.backend).PlanPrune(t.Context(), clusterFolder, 4*day)
		must(t, err)
		var names []string
		for _, o := range p.UnneededLogs {
			names = append(names, o.Path())
		}
		return names
	}
	before := unneeded()
	var pack archive.Name
	var single string
	for _, name := range w.backend.Names() { // find a retained pack and one of its log objects
		n, ok := archive.ParseName(strings.TrimPrefix(name, clusterFolder+"/"))
		if ok && n.NumEarlierMerged > 0 && n.End > tickEnd(w.currentTick-36) && n.End < tickEnd(w.currentTick-13) &&
			!slices.Contains(before, n.String()) {
			pack = n
		}
	}
	for _, name := range before {
		if n, _ := archive.ParseName(name); n.ProcessID == pack.ProcessID && n.SeqNum == pack.SeqNum {
			single = name
		}
	}
	if single == "" {
		t.Fatalf("the plan deletes no original log object of pack %s", pack)
	}
	w.backend.MutateObject(clusterFolder+"/"+pack.String(), func(b []byte) []byte { return b[:10] })
	if after := unneeded(); slices.Contains(after, single) || slices.Contains(after, pack.String()) || len(after) == 0 {
		t.Errorf("%s is damaged, and %q would be deleted", pack, after)
	}
}

// TestPruneDetectsConcurrentRuleChange checks that Apply fails and deletes nothing if a restore
// point was added after PlanPrune.
func TestPruneDetectsConcurrentRuleChange(t *testing.T) {
	w := newClusterSim(t, 11, 100)
	a := w.openArchive(w.backend)
	p, err := a.PlanPrune(t.Context(), clusterFolder, day)
	must(t, err)
	must(t, a.SetRule(t.Context(), clusterFolder, NamedRule{"before", archive.RetentionRule{
		Kind: archive.RetainPoint, At: tickEnd(50),
	}}))
	count := len(w.backend.Names())
	if _, err := p.Apply(t.Context()); !errors.Is(err, ErrRulesChanged) || len(w.backend.Names()) != count {
		t.Errorf("%v, and %d objects instead of %d", err, len(w.backend.Names()), count)
	}
}

// TestFindRestoreStartingPoints compares the full backups selected for restores with an oracle that
// evaluates each time separately.
func TestFindRestoreStartingPoints(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	for range 200 {
		var fullBackups []Object
		var heads []*archive.FullBackupHeader
		for end := 40; end > 1; end -= 1 + rng.IntN(6) {
			first := rng.IntN(3)
			r := archive.Range{FirstLeaf: uint16(first * 20000),
				LastLeaf: uint16((first+1+rng.IntN(2))*20000 - 1), End: tickEnd(end), LowWatermark: tickEnd(end - 1)}
			fullBackups = append(fullBackups, Object{Name: archive.Name{From: r.LowWatermark, End: r.End}})
			heads = append(heads, &archive.FullBackupHeader{Buckets: []uint64{uint64(rng.IntN(2))}, Ranges: []archive.Range{r}})
		}
		all := findRestoreStartingPoints(fullBackups, heads, history.Bucket{ID: 1, Created: tickEnd(0)})
		for now := range 45 {
			want := make(map[int]bool)
			for _, leaf := range []uint16{0, 20000, 40000, 65535} {
				i := slices.IndexFunc(heads, func(b *archive.FullBackupHeader) bool {
					r := b.Ranges[0]
					return b.Buckets[0] == 1 && r.End <= tickEnd(now) && r.FirstLeaf <= leaf && leaf <= r.LastLeaf
				})
				want[i] = true
			}
			got := make(map[int]bool)
			for _, u := range all {
				if u.targetTimes.From < tickEnd(now) && tickEnd(now) <= u.targetTimes.End {
					got[u.backupIndex] = true
				}
			}
			if !maps.Equal(got, want) {
				t.Fatalf("tick %d: full backups %v, want %v", now, got, want)
			}
		}
	}
}
