package history

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/test/fake/memarchive"
)

var testKey = archive.Key{1}

// boundaryAt returns the HLC boundary just before second n, counted from 2026-05-04 12:00 UTC.
func boundaryAt(n int) causal.HLC { return archive.BoundaryBefore(time.Unix(1777896000+int64(n), 0)) }

// withinSecond returns a timestamp within second n.
func withinSecond(n int) causal.HLC { return boundaryAt(n) + 1000 }

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// testWrite is a version of an item with an empty causal history.
type testWrite struct {
	leaf  uint16
	value string
	at    causal.HLC
}

func (w testWrite) item() archive.Item {
	v := causal.Version{Dot: causal.Dot{Actor: causal.Actor(len(w.value) + 1), HLC: w.at}, Value: []byte(w.value)}
	k := append(binary.BigEndian.AppendUint16(nil, w.leaf), "\x00\x00\x00\x00\x00\x00key"...)
	return archive.Item{Bucket: 7, Key: k, State: causal.AppendState(nil, causal.State{Versions: []causal.Version{v}})}
}

// archiveWriter writes the objects of one process.
type archiveWriter struct {
	t                testing.TB
	backend          *memarchive.Backend
	node             byte
	process          uint64
	lastObjectNumber uint64
	members          []archive.MemberProgress
}

func (w *archiveWriter) sealAndUpload(name archive.Name, header []byte, sizes []int, blocks io.Reader) {
	w.t.Helper()
	object, size, err := testKey.Seal(name.String(), rand.NewChaCha8([32]byte{}),
		header, archive.Blocks{Sizes: sizes, Data: blocks})
	must(w.t, err)
	must(w.t, w.backend.Store().Create(w.t.Context(), name.String(), object, size))
}

// writeLogObject writes a log object that contains the given segments and their writes.
func (w *archiveWriter) writeLogObject(frontier, archived causal.HLC, writesBySegment map[archive.Segment][]testWrite) {
	w.t.Helper()
	w.lastObjectNumber++
	l := archive.LogHeader{Frontier: frontier, ArchivedUntil: archived, Members: w.members}
	name := archive.Name{
		Kind: archive.KindLog, Node: [16]byte{w.node}, ProcessID: w.process,
		SeqNum: w.lastObjectNumber, From: archived, End: archived,
	}
	var blocks bytes.Buffer
	var sizes []int
	order := slices.SortedFunc(maps.Keys(writesBySegment), func(a, b archive.Segment) int {
		return int(int64(a.End) - int64(b.End))
	})
	for _, s := range order {
		var p archive.BlockWriter
		must(w.t, p.Begin(&blocks))
		writes := slices.Clone(writesBySegment[s])
		slices.SortFunc(writes, func(a, b testWrite) int { return int(a.leaf) - int(b.leaf) })
		for _, x := range writes {
			must(w.t, p.Add(x.item()))
		}
		must(w.t, p.End())
		s.BlockCounts = p.BlockCounts
		if s.ProcessID == 0 {
			s.ProcessID = w.process
		}
		l.Segments, sizes = append(l.Segments, s), append(sizes, p.BlockSizes...)
		name.From, name.End = min(name.From, s.From), max(name.End, s.End)
	}
	name.From = min(name.From, w.lastLogEnd())
	w.sealAndUpload(name, l.Append(nil), sizes, &blocks)
}

// lastLogEnd returns where the log of the writer's node ends, which is where its next object starts.
func (w *archiveWriter) lastLogEnd() causal.HLC {
	end := boundaryAt(0)
	for _, text := range w.backend.Names() {
		if n, ok := archive.ParseName(text); ok && n.Kind == archive.KindLog && n.Node == [16]byte{w.node} {
			end = max(end, n.End)
		}
	}
	return end
}

// writeRangeBackup writes a full backup with a single range.
func (w *archiveWriter) writeRangeBackup(r archive.Range, writes ...testWrite) {
	w.t.Helper()
	var items []archive.Item
	for _, x := range writes {
		items = append(items, x.item())
	}
	w.writeRangeItems(r, items...)
}

func (w *archiveWriter) writeRangeItems(r archive.Range, items ...archive.Item) {
	w.t.Helper()
	w.lastObjectNumber++
	var blocks bytes.Buffer
	var p archive.BlockWriter
	must(w.t, p.Begin(&blocks))
	for _, item := range items {
		must(w.t, p.Add(item))
	}
	must(w.t, p.End())
	r.NumBlocks = len(p.BlockSizes)
	name := archive.Name{
		Kind: archive.KindFullBackup, Node: [16]byte{w.node}, ProcessID: w.process,
		SeqNum: w.lastObjectNumber, From: r.LowWatermark, End: r.End,
	}
	w.sealAndUpload(name, archive.FullBackupHeader{Buckets: []uint64{7}, Ranges: []archive.Range{r}}.Append(nil),
		p.BlockSizes, &blocks)
}

// restoredValues returns the values of bucket 7 as of at, by Merkle leaf.
func restoredValues(t testing.TB, h *History, at, created, logStart causal.HLC) (map[uint16][]string, error) {
	t.Helper()
	cut, err := h.PlanCut(t.Context(), Bucket{ID: 7, Created: created}, at, logStart)
	if err != nil {
		return nil, err
	}
	var mu sync.Mutex
	out := map[uint16][]string{}
	must(t, cut.ForEachItem(t.Context(), func(key []byte, s causal.State) error {
		mu.Lock()
		defer mu.Unlock()
		leaf := binary.BigEndian.Uint16(key)
		for _, v := range s.Versions {
			out[leaf] = append(out[leaf], string(v.Value))
		}
		slices.Sort(out[leaf])
		return nil
	}))
	return out, nil
}

func mustReadHistory(t testing.TB, p *memarchive.Backend) *History {
	t.Helper()
	h, err := Read(t.Context(), p.Store(), testKey)
	must(t, err)
	return h
}

func segmentBetween(from, end int) archive.Segment {
	return archive.Segment{From: boundaryAt(from), End: boundaryAt(end)}
}

func TestCutContainsAllEarlierWrites(t *testing.T) {
	place := memarchive.New()
	both := []archive.MemberProgress{{Node: [16]byte{1}}, {Node: [16]byte{2}}}
	a, b := &archiveWriter{t, place, 1, 11, 0, both}, &archiveWriter{t, place, 2, 22, 0, both}
	a.writeLogObject(0, boundaryAt(2), map[archive.Segment][]testWrite{
		segmentBetween(0, 1): {{1, "one", withinSecond(0)}},
		segmentBetween(1, 2): {{1, "two", withinSecond(1)}, {9000, "far", withinSecond(1)}},
	})
	b.writeLogObject(boundaryAt(1), boundaryAt(3), map[archive.Segment][]testWrite{
		segmentBetween(0, 3): {{2, "early", withinSecond(0)}, {3, "late", withinSecond(2)}},
	})
	h := mustReadHistory(t, place)
	if h.Frontier != boundaryAt(2) {
		t.Errorf("the frontier is %v", h.Frontier)
	}
	for at, want := range map[int]map[uint16][]string{
		0: {}, 1: {1: {"one"}, 2: {"early"}}, 2: {1: {"one", "two"}, 2: {"early"}, 9000: {"far"}},
	} {
		if got, err := restoredValues(t, h, boundaryAt(at), boundaryAt(0)+1, boundaryAt(0)); err != nil ||
			!maps.EqualFunc(got, want, slices.Equal[[]string]) {
			t.Errorf("at %d: %v, %v, want %v", at, got, err, want)
		}
	}
	if _, err := restoredValues(t, h, boundaryAt(3), boundaryAt(0)+1,
		boundaryAt(0)); !errors.Is(err, ErrNotRestorable) {
		t.Errorf("after the frontier: %v", err)
	}
	if _, err := restoredValues(t, h, boundaryAt(1), boundaryAt(0)-5,
		boundaryAt(0)); !errors.Is(err, ErrNotRestorable) {
		t.Errorf("a bucket that is older than the log, without a full backup: %v", err)
	}
}

func TestMissingObjectIsDetected(t *testing.T) {
	place := memarchive.New()
	w := &archiveWriter{t, place, 1, 11, 0, nil}
	for n := range 4 {
		w.writeLogObject(boundaryAt(n), boundaryAt(n+1),
			map[archive.Segment][]testWrite{segmentBetween(n, n+1): {{1, fmt.Sprint(n), withinSecond(n)}}})
	}
	place.MutateObject(place.Names()[1], func([]byte) []byte { return nil })
	h := mustReadHistory(t, place)
	for at, restorable := range map[int]bool{1: true, 2: false, 4: false} {
		if _, err := restoredValues(t, h, boundaryAt(at),
			boundaryAt(0)+1, boundaryAt(0)); (err == nil) != restorable || err != nil &&
			!errors.Is(err, ErrNotRestorable) {
			t.Errorf("at %d: %v", at, err)
		}
	}
}

// TestFullBackupSupersedesLogBeforeWatermark checks that older log entries are ignored, because
// writes that have since been purged may have superseded them.
func TestFullBackupSupersedesLogBeforeWatermark(t *testing.T) {
	place := memarchive.New()
	w := &archiveWriter{t, place, 1, 11, 0, nil}
	w.writeLogObject(boundaryAt(9), boundaryAt(9), map[archive.Segment][]testWrite{
		segmentBetween(0, 1): {{1, "replaced", withinSecond(0)}, {40000, "gone", withinSecond(0)}}, segmentBetween(4, 5): {{1, "new", withinSecond(4)}}, segmentBetween(8, 9): {{1, "newer", withinSecond(8)}},
	})
	w.writeRangeBackup(archive.Range{FirstLeaf: 0, LastLeaf: 4095, LowWatermark: boundaryAt(3), End: boundaryAt(5)},
		testWrite{1, "kept", withinSecond(0)}, testWrite{1, "new", withinSecond(4)})
	w.writeRangeBackup(archive.Range{
		FirstLeaf: 36864, LastLeaf: 40959, LowWatermark: boundaryAt(3), End: boundaryAt(6),
	})
	w.writeRangeBackup(archive.Range{FirstLeaf: 0, LastLeaf: 4095, LowWatermark: boundaryAt(7), End: boundaryAt(8)},
		testWrite{1, "later", withinSecond(0)})
	h := mustReadHistory(t, place)
	for at, want := range map[int]map[uint16][]string{
		4: {1: {"replaced"}, 40000: {"gone"}}, 5: {1: {"kept", "new", "new"}, 40000: {"gone"}}, 6: {1: {"kept", "new", "new"}}, 9: {1: {"later", "newer"}},
	} {
		if got, err := restoredValues(t, h, boundaryAt(at), boundaryAt(0)+1, boundaryAt(0)); err != nil ||
			!maps.EqualFunc(got, want, slices.Equal[[]string]) {
			t.Errorf("at %d: %v, %v, want %v", at, got, err, want)
		}
	}
}

// TestFrontierWaitsForMembers checks that the frontier waits for a member that lags or has archived
// nothing yet, but not for one that has left.
func TestFrontierWaitsForMembers(t *testing.T) {
	all := []archive.MemberProgress{{Node: [16]byte{1}}, {Node: [16]byte{2}}, {Node: [16]byte{3}}}
	left := all[:2]
	for name, c := range map[string]struct {
		members  []archive.MemberProgress
		third    bool // whether node 3 has written a log object
		frontier int  // the frontier that node 2 reports
		want     int
	}{
		"behind":         {all, true, 2, 3},
		"silent":         {all, false, 2, 2},
		"gone":           {left, true, 6, 7},
		"no member list": {nil, true, 2, 2},
	} {
		place := memarchive.New()
		a, b, third := &archiveWriter{t, place, 1, 11, 0, c.members},
			&archiveWriter{t, place, 2, 22, 0, c.members}, &archiveWriter{t, place, 3, 33, 0, all}
		if c.third {
			third.writeLogObject(0, boundaryAt(3), nil)
		}
		a.writeLogObject(0, boundaryAt(8), nil)
		b.writeLogObject(boundaryAt(c.frontier), boundaryAt(7), nil)
		if h := mustReadHistory(t, place); h.Frontier != boundaryAt(c.want) {
			t.Errorf("%s: %v, want %v", name, h.Frontier, boundaryAt(c.want))
		}
	}
}

// A takeover makes no time exact, because the crashed node may have held a write that its peers lacked.
func TestIsInexactAt(t *testing.T) {
	for name, c := range map[string]struct {
		covers []archive.Segment // segments that peers archived on behalf of process 33
		want   map[int]int       // 0: exact
	}{
		"no peer archived the writes":         {nil, map[int]int{1: 0, 2: 5, 4: 5, 5: 0, 6: 0}},
		"peers archived each second":          {[]archive.Segment{segmentBetween(1, 2), segmentBetween(2, 3)}, map[int]int{1: 0, 2: 5, 3: 5, 4: 5, 5: 0}},
		"peers archived a two-second segment": {[]archive.Segment{segmentBetween(1, 3)}, map[int]int{1: 0, 2: 5, 3: 5}},
	} {
		place := memarchive.New()
		a, b := &archiveWriter{t, place, 1, 11, 0, nil}, &archiveWriter{t, place, 2, 22, 0, nil}
		ended, next := &archiveWriter{t, place, 3, 33, 0, nil}, &archiveWriter{t, place, 3, 34, 0, nil}
		ended.writeLogObject(0, boundaryAt(1),
			map[archive.Segment][]testWrite{segmentBetween(0, 1): {{1, "x", withinSecond(0)}}})
		next.writeLogObject(0, boundaryAt(6), map[archive.Segment][]testWrite{
			segmentBetween(1, 5): {{1, "y", withinSecond(4)}}, segmentBetween(5, 6): {{1, "z", withinSecond(5)}},
		})
		for _, w := range []*archiveWriter{a, b} {
			all := map[archive.Segment][]testWrite{segmentBetween(0, 6): nil}
			for _, s := range c.covers {
				s.ProcessID = 33
				all[s] = []testWrite{{1, "y", withinSecond(1)}}
			}
			w.writeLogObject(boundaryAt(6), boundaryAt(6), all)
		}
		h := mustReadHistory(t, place)
		for at, want := range c.want {
			until, inexact, err := h.IsInexactAt(t.Context(), boundaryAt(at))
			if err != nil || inexact != (want > 0) || inexact && until != boundaryAt(want) {
				t.Errorf("%s: at %d: %v %t %v, want %d", name, at, until, inexact, err, want)
			}
		}
	}
}

func TestMetadataNames(t *testing.T) {
	place := memarchive.New()
	s := place.Store().Sub("a")
	h, err := Read(t.Context(), s, testKey)
	must(t, err)
	if _, err := h.MetadataNames(t.Context(), boundaryAt(1)); !errors.Is(err, store.ErrNotFound) {
		t.Errorf("without metadata objects: %v", err)
	}
	for _, at := range []int{1, 4, 9} {
		n := archive.MetadataName{At: boundaryAt(at), Fingerprint: uint64(at)}
		object, size, err := testKey.Seal(n.String(), rand.NewChaCha8([32]byte{}),
			fmt.Append(nil, at), archive.Blocks{Data: bytes.NewReader(nil)})
		must(t, err)
		must(t, s.Create(t.Context(), n.String(), object, size))
	}
	h, err = Read(t.Context(), s, testKey)
	must(t, err)
	for at, want := range map[int][]string{0: {"1"}, 1: {"1"}, 3: {"4", "1"}, 20: {"9", "4", "1"}} {
		names, err := h.MetadataNames(t.Context(), boundaryAt(at))
		must(t, err)
		var got []string
		for _, n := range names {
			document, err := h.ReadMetadata(t.Context(), n)
			must(t, err)
			got = append(got, string(document))
		}
		if !slices.Equal(got, want) {
			t.Errorf("at %d: %v, want %v", at, got, want)
		}
	}
	first, second := strings.Repeat("0a", 16), strings.Repeat("b0", 16)
	for _, name := range []string{"archive", first + "/log/x", first + "/log/y", first + ".old/log/x", second + "/log/x", "photos/1"} {
		must(t, place.Store().Create(t.Context(), name, bytes.NewReader(nil), 0))
	}
	if folders, err := ListClusterFolders(t.Context(), place.Store()); err != nil ||
		!slices.Equal(folders, []string{first, second}) {
		t.Errorf("%v, %v", folders, err)
	}
}

// TestLogsWithEqualEndsSortByNumber checks that log objects with the same end time are ordered by
// number. An object that only reports progress may end at the same time as its predecessor.
func TestLogsWithEqualEndsSortByNumber(t *testing.T) {
	place := memarchive.New()
	a := &archiveWriter{t, place, 1, 11, 0, []archive.MemberProgress{{Node: [16]byte{1}}}}
	for n := range 20 {
		a.writeLogObject(boundaryAt(n/5), boundaryAt(3),
			map[archive.Segment][]testWrite{segmentBetween(2, 3): {{1, "one", withinSecond(2)}}})
	}
	h := mustReadHistory(t, place)
	if _, err := h.PlanChangesFromLog(t.Context(), Bucket{ID: 7}, boundaryAt(2), boundaryAt(3)); err != nil {
		t.Error(err)
	}
	for i, n := range h.logs {
		if n.SeqNum != uint64(i+1) {
			t.Fatalf("object %d is at position %d", n.SeqNum, i+1)
		}
	}
}
