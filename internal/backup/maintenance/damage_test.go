package maintenance

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
)

// A copy must not pass on damage that only an object's data has. It copies the object once that is repaired.
func TestCopySkipsDamagedData(t *testing.T) {
	w := newClusterSim(t, 121, 30)
	names := w.backend.Names()
	name := names[slices.IndexFunc(names, func(name string) bool {
		path := strings.TrimPrefix(name, clusterFolder+"/")
		if n, ok := archive.ParseName(path); !ok || n.Kind != archive.KindFullBackup {
			return false
		}
		o, err := history.Open(t.Context(), w.backend.store().Sub(clusterFolder), testKey, path)
		must(t, err)
		return o.NumBlocks() > 0
	})]
	flipLastBit := func(b []byte) []byte { return append(bytes.Clone(b[:len(b)-1]), b[len(b)-1]^1) }
	to := newFaultyStore()
	to.now = w.backend.now

	w.backend.MutateObject(name, flipLastBit)
	if c, err := w.copyTo(to); err != nil || len(c.Skipped) != 1 || slices.Contains(to.Names(), name) {
		t.Fatalf("the copy of a damaged archive returned %+v, %v", c, err)
	}
	w.backend.MutateObject(name, flipLastBit)
	if c, err := w.copyTo(to); err != nil || len(c.Skipped) != 0 || c.NumObjects != 1 {
		t.Errorf("the copy of the repaired archive returned %+v, %v", c, err)
	}
}

func TestInexactRestorePointIsRefused(t *testing.T) {
	w := newClusterSim(t, 31, 40)
	n := w.nodes[0]
	n.pendingSegments = append(n.pendingSegments, w.newSegment(tickEnd(30), archive.ReplacementProcessID, w.writes))
	w.upload(n)
	for range 5 {
		w.advanceTick()
	}
	a := w.openArchive(w.backend)
	keep := func(tick int) error {
		return a.SetRule(t.Context(), clusterFolder,
			NamedRule{"point", archive.RetentionRule{Kind: archive.RetainPoint, At: tickEnd(tick)}})
	}
	want := "the next exact time is " + archive.FormatBoundary(tickEnd(40))
	if err := keep(32); !errors.Is(err, history.ErrNotRestorable) || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
	must(t, keep(40)) // the refused rule has not taken the name
}
