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
	retention time.Duration
	points    []int // ticks
	days      int
}

func randomPolicy(w *world, rng *rand.Rand) (out retentionPolicy) {
	out.retention = time.Duration(rng.IntN(6)) * day
	for range rng.IntN(3) {
		out.points = append(out.points, (w.now/4+rng.IntN(w.now/2))/sampleInterval*sampleInterval)
	}
	out.days = rng.IntN(2) * rng.IntN(8)
	return out
}

// retains reports whether a tick must remain restorable. It is an oracle, independent of the
// package's implementation.
func (w retentionPolicy) retains(now, tickOf int) bool {
	perDay := int(day / tick)
	if tickOf >= now-int(max(w.retention, day)/tick) || slices.Contains(w.points, tickOf) {
		return true
	}
	return tickOf%perDay == 0 && tickOf > now-w.days*perDay
}

// setRules stores the policy's retention rules in the archive. It returns the policy without the
// restore points that were rejected as unrestorable.
func (w retentionPolicy) setRules(t *testing.T, a *Archive) retentionPolicy {
	var points []int
	for i, tickOf := range w.points {
		k := NamedRule{fmt.Sprintf("point-%d", i), archive.RetentionRule{Kind: archive.RetainPoint, At: at(tickOf)}}
		if err := a.SetRule(t.Context(), folder, k); err == nil {
			points = append(points, tickOf)
		}
	}
	w.points = points
	if w.days > 0 {
		must(t, a.SetRule(t.Context(), folder, NamedRule{DailyRuleName,
			archive.RetentionRule{Kind: archive.RetainDaily, Count: w.days}}))
	}
	return w
}

// compare checks restores after a prune against restores before it. A retained time must give the
// same result; any other time must give the same result or fail.
func compare(t *testing.T, what string, w retentionPolicy, before, after []map[string]string) {
	t.Helper()
	for i, was := range before {
		if got := after[i]; !maps.Equal(got, was) && (got != nil || w.retains(len(before)-1, i)) {
			t.Fatalf("%s: %+v: tick %d of %d restores %v, want %v", what, w, i, len(before)-1, got, was)
		}
	}
}

func prune(ctx context.Context, a *Archive, retention time.Duration) (*PrunePlan, error) {
	p, err := a.PlanPrune(ctx, folder, retention)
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
		w := newWorld(t, seed, 100)
		rng := rand.New(rand.NewPCG(seed, 2))
		wish := randomPolicy(w, rng).setRules(t, w.open(w.memory))
		before := w.restoreSampledTicks(w.memory)
		broken := w.memory.clone()
		plan, err := w.open(broken).PlanPrune(t.Context(), folder, wish.retention)
		must(t, err)
		all := len(plan.UnneededFullBackups) + len(plan.UnneededLogs) + len(plan.UnneededMetadata)
		deleted += all
		for range 2 {
			broken.changes, broken.crashAtChange = 0, 1+rng.IntN(all+1)
			if _, err := prune(t.Context(), w.open(broken), wish.retention); !errors.Is(err, errCrashed) && broken.changes >= broken.crashAtChange {
				t.Errorf("an interrupted prune returned %v, want errCrashed", err)
			}
			broken.crashAtChange = 0
			compare(t, fmt.Sprintf("seed %d, broken", seed), wish, before, w.restoreSampledTicks(broken))
		}
		_, err = prune(t.Context(), w.open(broken), wish.retention)
		must(t, err)
		compare(t, fmt.Sprintf("seed %d, in the end", seed), wish, before, w.restoreSampledTicks(broken))
		again, err := w.open(broken).PlanPrune(t.Context(), folder, wish.retention)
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
	w := newWorld(t, 3, 50)
	wish := retentionPolicy{retention: day, points: []int{12}}.setRules(t, w.open(w.memory))
	before := w.restoreSampledTicks(w.memory)
	for at := 1; ; at++ {
		m := w.memory.clone()
		m.crashAtChange = at
		_, err := prune(t.Context(), w.open(m), wish.retention)
		compare(t, fmt.Sprintf("change %d", at), wish, before, w.restoreSampledTicks(m))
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
	w := newWorld(t, 5, 160)
	p, err := prune(t.Context(), w.open(w.memory), 2*day)
	must(t, err)
	w.memory.read = make(map[string]bool)
	for i := range w.now + 1 {
		if at(i) >= p.RetainedFrom {
			if _, err := restoreAt(t.Context(), w.memory, at(i)); err != nil &&
				!errors.Is(err, history.ErrNotRestorable) {
				t.Fatal(err)
			}
		}
	}
	var idle []string
	for _, name := range w.memory.Names() {
		if n, ok := archive.ParseName(strings.TrimPrefix(name, folder+"/")); ok && n.End <= at(w.now-int(day/tick)) && !w.memory.read[name] {
			idle = append(idle, name)
		}
	}
	// A few objects per node are kept to prove that none is missing, and the log is kept from the
	// minimum low watermark of all full backups.
	if len(idle) > 3*nodes {
		t.Errorf("%d objects remain, and %d are never read by a restore: %q", len(w.memory.Names()), len(idle), idle)
	}
}

func TestPruneSparesTheLastDay(t *testing.T) {
	w := newWorld(t, 7, 100)
	for _, retention := range []time.Duration{0, -day, time.Minute} {
		p, err := w.open(w.memory).PlanPrune(t.Context(), folder, retention)
		must(t, err)
		if len(p.UnneededLogs) == 0 || p.RetainedFrom != boundaryMinus(p.Latest, day) {
			t.Errorf("%v: retained from %s, %d log objects to delete", retention, archive.FormatBoundary(p.RetainedFrom),
				len(p.UnneededLogs))
		}
		for _, o := range slices.Concat(p.UnneededFullBackups, p.UnneededLogs, p.UnneededMetadata) {
			if o.End > at(w.now-int(day/tick)) {
				t.Errorf("%v: %s would be deleted", retention, o.Path())
			}
		}
	}
	// Recently uploaded objects are kept, regardless of the time range that they cover.
	w.memory.modTime = w.memory.now.Add(-time.Hour)
	if p, err := w.open(w.memory).PlanPrune(t.Context(), folder, 0); err != nil ||
		len(p.UnneededFullBackups)+len(p.UnneededLogs)+len(p.UnneededMetadata) > 0 {
		t.Errorf("%+v, %v", p, err)
	}
}

// TestPruneKeepsNewestFullBackups checks that prune keeps the newest full backup of each token
// range, even if that backup is two days old and the metadata lists none of its buckets.
func TestPruneKeepsNewestFullBackups(t *testing.T) {
	w := newWorld(t, 12, 100)
	newest := make(map[int]archive.Name) // by token range
	a := w.open(w.memory)
	a.opts.ParseMetadata = func([]byte) (Metadata, error) {
		return Metadata{Buckets: []Bucket{{ID: 99, Created: at(w.now - 1), Dropped: causal.MaxHLC}}}, nil
	}
	for _, name := range w.memory.Names() {
		n, ok := archive.ParseName(strings.TrimPrefix(name, folder+"/"))
		if !ok || n.Kind != archive.KindFullBackup {
			continue
		}
		if n.End > at(w.now-2*int(day/tick)) {
			w.memory.remove(name)
			continue
		}
		o, err := history.Open(t.Context(), a.opts.Store.Sub(folder), worldKey, n.String())
		must(t, err)
		b, err := o.FullBackupHeader()
		must(t, err)
		for _, r := range b.Ranges {
			if column := int(r.FirstLeaf) * numTokenRanges / archive.NumLeaves; n.End > newest[column].End {
				newest[column] = n
			}
		}
	}
	p, err := prune(t.Context(), a, 0)
	if err != nil || len(p.UnneededFullBackups) == 0 {
		t.Errorf("%d full backups were deleted, %v", len(p.UnneededFullBackups), err)
	}
	for column := range numTokenRanges {
		if !slices.Contains(w.memory.Names(), folder+"/"+newest[column].String()) {
			t.Errorf("the newest full backup of token range %d was deleted: %s", column, newest[column])
		}
	}
}

// TestPruneOfInactiveArchive checks that an archive that no longer receives uploads keeps its
// last retention period indefinitely.
func TestPruneOfInactiveArchive(t *testing.T) {
	w := newWorld(t, 8, 100)
	before := w.restoreSampledTicks(w.memory)
	w.memory.now = w.memory.now.Add(365 * day)
	_, err := prune(t.Context(), w.open(w.memory), 3*day)
	must(t, err)
	compare(t, "a year later", retentionPolicy{retention: 3 * day}, before, w.restoreSampledTicks(w.memory))
}

func TestPruneWithMissingPrerequisites(t *testing.T) {
	w := newWorld(t, 9, 100)
	for what, spoil := range map[string]func(m *faultyStore, name string){
		"no full backup": func(m *faultyStore, name string) {
			if strings.Contains(name, "/base/") {
				m.remove(name)
			}
		},
		"the archived cluster metadata is corrupt": func(m *faultyStore, name string) {
			if strings.Contains(name, "/cluster/") {
				m.Change(name, func(b []byte) []byte { return b[:10] })
			}
		},
		"does not yet cover any point in time": func(m *faultyStore, name string) {
			if strings.Contains(name, "/cluster/") {
				m.remove(name)
			}
		},
	} {
		m := w.memory.clone()
		for _, name := range m.Names() {
			spoil(m, name)
		}
		p, err := w.open(m).PlanPrune(t.Context(), folder, day)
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
	a := w.open(w.memory)
	a.opts.ParseMetadata = func([]byte) (Metadata, error) { return Metadata{}, nil }
	if p, err := a.PlanPrune(t.Context(), folder, day); err != nil ||
		!strings.Contains(p.BlockedReason, "lists no buckets") {
		t.Errorf("without buckets: %+v, %v", p, err)
	}
}

// TestPruneSkipsUnreadableObjects checks that prune deletes neither damaged objects nor objects of
// unknown kinds.
func TestPruneSkipsUnreadableObjects(t *testing.T) {
	w := newWorld(t, 10, 100)
	p, err := w.open(w.memory).PlanPrune(t.Context(), folder, day)
	must(t, err)
	damaged := []string{folder + "/" + p.UnneededLogs[3].Path(), folder + "/" + p.UnneededFullBackups[0].Path()}
	damage := func(b []byte) []byte { return append([]byte{99}, b[1:]...) }
	for _, name := range damaged {
		w.memory.Change(name, damage)
	}
	foreign := []string{
		folder + "/pack/old", folder + "/log/old", folder + "/" + archive.CoveragePrefix + "1.bak", "other/log/old",
		"lost+found",
	}
	for _, name := range foreign {
		w.memory.put(name, []byte{})
	}
	// Planning finds both damaged objects. It reads the log object's header because that object is
	// the last one before a restart.
	if p, err = w.open(w.memory).PlanPrune(t.Context(), folder, day); err != nil || len(p.Damaged) != 2 {
		t.Fatalf("%v, %v", p.Damaged, err)
	}
	// Only Apply can discover damage that occurs after planning.
	late := folder + "/" + p.UnneededLogs[len(p.UnneededLogs)-1].Path()
	w.memory.Change(late, damage)
	damaged = append(damaged, late)
	left, err := p.Apply(t.Context())
	if err != nil || left != 2 { // the plan lists both log objects, but not the full backup
		t.Errorf("Apply skipped %d objects, want 2: %v", left, err)
	}
	for _, name := range append(damaged, foreign...) {
		if !slices.Contains(w.memory.Names(), name) {
			t.Errorf("%s is gone", name)
		}
	}
}

// TestPruneDeletesPackedOriginals checks that prune deletes the log objects that a pack contains,
// unless the pack is unreadable.
func TestPruneDeletesPackedOriginals(t *testing.T) {
	w := newWorld(t, 13, 100)
	unneeded := func() []string {
		p, err := w.open(w.memory).PlanPrune(t.Context(), folder, 4*day)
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
	for _, name := range w.memory.Names() { // find a retained pack and one of its log objects
		n, ok := archive.ParseName(strings.TrimPrefix(name, folder+"/"))
		if ok && n.NumEarlierMerged > 0 && n.End > at(w.now-36) && n.End < at(w.now-13) &&
			!slices.Contains(before, n.String()) {
			pack = n
		}
	}
	for _, name := range before {
		if n, _ := archive.ParseName(name); n.Process == pack.Process && n.Number == pack.Number {
			single = name
		}
	}
	if single == "" {
		t.Fatalf("the plan deletes no original log object of pack %s", pack)
	}
	w.memory.Change(folder+"/"+pack.String(), func(b []byte) []byte { return b[:10] })
	if after := unneeded(); slices.Contains(after, single) || slices.Contains(after, pack.String()) || len(after) == 0 {
		t.Errorf("%s is damaged, and %q would be deleted", pack, after)
	}
}

// TestPruneDetectsConcurrentRuleChange checks that Apply fails and deletes nothing if a restore
// point was added after PlanPrune.
func TestPruneDetectsConcurrentRuleChange(t *testing.T) {
	w := newWorld(t, 11, 100)
	a := w.open(w.memory)
	p, err := a.PlanPrune(t.Context(), folder, day)
	must(t, err)
	must(t, a.SetRule(t.Context(), folder, NamedRule{"before", archive.RetentionRule{Kind: archive.RetainPoint, At: at(50)}}))
	count := len(w.memory.Names())
	if _, err := p.Apply(t.Context()); !errors.Is(err, ErrRulesChanged) || len(w.memory.Names()) != count {
		t.Errorf("%v, and %d objects instead of %d", err, len(w.memory.Names()), count)
	}
}

// TestFindBackupUses compares the full backups selected for restores with an oracle that evaluates
// each time separately.
func TestFindBackupUses(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	for range 200 {
		var bases []Object
		var heads []*archive.FullBackupHeader
		for end := 40; end > 1; end -= 1 + rng.IntN(6) {
			first := rng.IntN(3)
			r := archive.Range{FirstLeaf: uint16(first * 20000),
				LastLeaf: uint16((first+1+rng.IntN(2))*20000 - 1), End: at(end), LowWatermark: at(end - 1)}
			bases = append(bases, Object{Name: archive.Name{From: r.LowWatermark, End: r.End}})
			heads = append(heads, &archive.FullBackupHeader{Buckets: []uint64{uint64(rng.IntN(2))}, Ranges: []archive.Range{r}})
		}
		all := findRestoreStartingPoints(bases, heads, history.Bucket{ID: 1, Created: at(0)})
		for now := range 45 {
			want := make(map[int]bool)
			for _, leaf := range []uint16{0, 20000, 40000, 65535} {
				i := slices.IndexFunc(heads, func(b *archive.FullBackupHeader) bool {
					r := b.Ranges[0]
					return b.Buckets[0] == 1 && r.End <= at(now) && r.FirstLeaf <= leaf && leaf <= r.LastLeaf
				})
				want[i] = true
			}
			got := make(map[int]bool)
			for _, u := range all {
				if u.targetTimes.From < at(now) && at(now) <= u.targetTimes.End {
					got[u.backupIndex] = true
				}
			}
			if !maps.Equal(got, want) {
				t.Fatalf("tick %d: full backups %v, want %v", now, got, want)
			}
		}
	}
}
