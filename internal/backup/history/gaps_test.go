package history

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/test/fake/memarchive"
)

// threeNodeArchive returns an archive with one log object per second from each of three nodes, using the
// headers of older releases. Node 3 is a member only from second join until second leave, and node
// 2 restarts at second 10.
func threeNodeArchive(t *testing.T, seconds, join, leave int) *memarchive.Backend {
	place := memarchive.New()
	writers := []*archiveWriter{
		{t: t, node: 1, process: 11}, {t: t, node: 2, process: 21}, {t: t, node: 3, process: 31},
	}
	for s := range seconds {
		if s == 10 {
			writers[1] = &archiveWriter{t: t, node: 2, process: 22}
		}
		active := writers
		if s < join || s > leave {
			active = writers[:2]
		}
		head := archive.LogHeader{Frontier: boundaryAt(s), ArchivedUntil: boundaryAt(s + 1)}
		for _, w := range active {
			head.Members = append(head.Members,
				archive.MemberProgress{Node: [16]byte{w.node}, ArchivedUntil: boundaryAt(s)})
		}
		for _, w := range active {
			if w.node == 3 && s == leave {
				continue
			}
			w.backend, w.lastObjectNumber = place, w.lastObjectNumber+1
			name := archive.Name{
				Kind: archive.KindLog, Node: [16]byte{w.node}, ProcessID: w.process,
				SeqNum: w.lastObjectNumber, From: boundaryAt(s), End: boundaryAt(s + 1),
			}
			w.sealAndUpload(name, head.Append(nil), nil, nil)
		}
	}
	return place
}

func TestPlanCutDetectsLogGaps(t *testing.T) {
	const seconds = 40
	for name, c := range map[string]struct {
		remove func(n archive.Name) bool
		named  string
		// lastGood is the last restorable second. earlier is true if the error's LastCompleteTime
		// must return that second.
		lastGood int
		earlier  bool
	}{
		"intact":    {func(archive.Name) bool { return false }, "", seconds, false},
		"whole log": {func(n archive.Name) bool { return n.Node[0] == 2 }, "log/02", 0, false},
		"first process": {
			func(n archive.Name) bool { return n.ProcessID == 21 }, "oldest log segments", 0, false,
		},
		"last process": {
			func(n archive.Name) bool { return n.ProcessID == 22 }, "after 0000000000000015/0000000010", 10, true,
		},
		"end of a process": {
			func(n archive.Name) bool { return n.ProcessID == 21 && n.SeqNum > 7 }, "before 0000000000000016", 7, false,
		},
		"start of the log": {
			func(n archive.Name) bool { return n.End <= boundaryAt(3) }, "log segments 1 to 3", 0, false,
		},
		"newest of a node": {
			func(n archive.Name) bool { return n.Node[0] == 1 && n.SeqNum > 35 }, "log/01", 35, true,
		},
		"end of a departed node's log": {
			func(n archive.Name) bool { return n.Node[0] == 3 && n.End == boundaryAt(30) }, "log/03", 29, true,
		},
	} {
		t.Run(name, func(t *testing.T) {
			place := threeNodeArchive(t, seconds, 20, 30)
			for _, text := range place.Names() {
				if n, _ := archive.ParseName(text); c.remove(n) {
					place.MutateObject(text, func([]byte) []byte { return nil })
				}
			}
			h := mustReadHistory(t, place)
			for at := 1; boundaryAt(at) <= h.Frontier; at++ {
				_, err := h.PlanCut(t.Context(), Bucket{ID: 7, Created: withinSecond(0)}, boundaryAt(at), boundaryAt(0))
				incomplete, refused := errors.AsType[*IncompleteError](err)
				if refused != (at > c.lastGood) || refused && !strings.Contains(err.Error(), c.named) {
					t.Fatalf("at %d: %v", at, err)
				}
				if !refused {
					continue
				}
				if earlier, ok := incomplete.LastCompleteTime(); ok != c.earlier ||
					ok && earlier != boundaryAt(c.lastGood) {
					t.Fatalf("at %d: earlier is %v, %t", at, earlier, ok)
				}
			}
			if h.Frontier < boundaryAt(seconds-1) {
				t.Errorf("the frontier is %v", h.Frontier)
			}
		})
	}
}

// Planning reads only a sample of the log headers, so it can miss a node that was a member only
// briefly. The loss of that node's log must still be detected when the cut is read.
func TestReadingRevealsAMissingLog(t *testing.T) {
	place := threeNodeArchive(t, 40, 20, 30)
	for _, text := range place.Names() {
		if strings.HasPrefix(text, "log/03") {
			place.MutateObject(text, func([]byte) []byte { return nil })
		}
	}
	cut, err := mustReadHistory(t, place).PlanCut(t.Context(), Bucket{ID: 7, Created: withinSecond(0)},
		boundaryAt(39), boundaryAt(0))
	if err == nil {
		err = cut.ForEachItem(t.Context(), func([]byte, causal.State) error { return nil })
	}
	if !errors.Is(err, ErrNotRestorable) || !strings.Contains(err.Error(), "log/03") {
		t.Error(err)
	}
}

func TestReadSamplesFewHeaders(t *testing.T) {
	place := threeNodeArchive(t, 2000, 500, 1500)
	var reads atomic.Int64
	place.SetFailureHook(func(operation, _ string) error {
		if operation == "read" {
			reads.Add(1)
		}
		return nil
	})
	if mustReadHistory(t, place); reads.Load() > 50 {
		t.Errorf("%d reads for %d objects", reads.Load(), len(place.Names()))
	}
}

// An object that is uploaded after its folder was listed must not be reported as missing.
func TestUploadDuringListingIsNotAGap(t *testing.T) {
	place := threeNodeArchive(t, 20, 99, 99)
	var names []archive.Name
	for _, text := range place.Names() {
		if n, _ := archive.ParseName(text); n.End <= boundaryAt(8) || n.Node[0] == 1 && n.End <= boundaryAt(15) {
			names = append(names, n)
		}
	}
	h, err := FromListing(t.Context(), place.Store(), testKey, names, archive.AllTime)
	must(t, err)
	if _, err := h.PlanCut(t.Context(), Bucket{ID: 7, Created: withinSecond(0)},
		h.Frontier, boundaryAt(0)); err != nil ||
		h.Frontier != boundaryAt(14) {
		t.Errorf("at %v: %v", h.Frontier, err)
	}
}

// In a large cluster, each log header lists only a few members. The archive must still be
// restorable, and the loss of a node's log must still be detected.
func TestPartialMemberLists(t *testing.T) {
	place := memarchive.New()
	for node := range byte(20) {
		head := archive.LogHeader{Frontier: boundaryAt(4), ArchivedUntil: boundaryAt(5), MembersTruncated: true}
		head.Members = []archive.MemberProgress{{Node: [16]byte{(node+1)%20 + 1}, ArchivedUntil: boundaryAt(5)}}
		name := archive.Name{
			Kind: archive.KindLog, Node: [16]byte{node + 1}, ProcessID: uint64(node),
			SeqNum: 1, From: boundaryAt(0), End: boundaryAt(5),
		}
		(&archiveWriter{t: t, backend: place}).sealAndUpload(name, head.Append(nil), nil, nil)
	}
	h := mustReadHistory(t, place)
	if _, err := restoredValues(t, h, boundaryAt(4), withinSecond(0), boundaryAt(0)); err != nil ||
		h.Frontier != boundaryAt(4) {
		t.Errorf("the frontier is %v: %v", h.Frontier, err)
	}
	place.MutateObject(place.Names()[6], func([]byte) []byte { return nil })
	if _, err := restoredValues(t, mustReadHistory(t, place), boundaryAt(4), withinSecond(0),
		boundaryAt(0)); !strings.Contains(fmt.Sprint(err), "log/07") {
		t.Error(err)
	}
}

func TestWriteToSuccessorRevealsMissingMetadata(t *testing.T) {
	w := &archiveWriter{t: t, backend: memarchive.New(), node: 1, process: 11}
	w.writeLogObject(boundaryAt(9), boundaryAt(9),
		map[archive.Segment][]testWrite{segmentBetween(0, 9): {{1, "in bucket 7", withinSecond(4)}}})
	for at, want := range map[int]error{4: nil, 5: ErrNotRestorable} {
		cut, err := mustReadHistory(t, w.backend).PlanCut(t.Context(),
			Bucket{ID: 6, Created: withinSecond(0), SuccessorID: 7}, boundaryAt(at),
			boundaryAt(0))
		must(t, err)
		err = cut.ForEachItem(t.Context(), func([]byte,
			causal.State) error {
			return errors.New("an item of another bucket")
		})
		if !errors.Is(err, want) {
			t.Errorf("at %d: %v", at, err)
		}
	}
}

// A partial cut uses the readable blocks of a damaged full backup if there is no other.
func TestPartialCutSalvagesAFullBackup(t *testing.T) {
	w := &archiveWriter{t: t, backend: memarchive.New(), node: 1, process: 11}
	w.writeLogObject(boundaryAt(9), boundaryAt(9),
		map[archive.Segment][]testWrite{segmentBetween(6, 7): {{2, "logged", withinSecond(6)}}})
	w.writeRangeBackup(archive.Range{LastLeaf: archive.NumLeaves - 1, LowWatermark: boundaryAt(3), End: boundaryAt(4)},
		testWrite{1, "readable", withinSecond(-5)}, testWrite{60000, strings.Repeat("x", 2<<20), withinSecond(-5)},
		testWrite{60001, "lost", withinSecond(-5)})
	name := w.backend.Names()[0]
	w.backend.MutateObject(name, func(b []byte) []byte { return b[:len(b)-1] })
	cut, err := mustReadHistory(t, w.backend).PlanPartialCut(t.Context(),
		Bucket{ID: 7, Created: withinSecond(-9)}, boundaryAt(9), boundaryAt(0))
	must(t, err)
	var readable, logged atomic.Bool
	cut, err = cut.ReadWithFallback(t.Context(), func(c *ConsistentCut) error {
		readable.Store(false)
		logged.Store(false)
		return c.ForEachItem(t.Context(), func(_ []byte, s causal.State) error {
			readable.CompareAndSwap(false, bytes.Equal(s.Versions[0].Value, []byte("readable")))
			logged.CompareAndSwap(false, bytes.Equal(s.Versions[0].Value, []byte("logged")))
			return nil
		})
	})
	must(t, err)
	if missing := fmt.Sprint(cut.MissingParts()); !readable.Load() || !logged.Load() ||
		!strings.Contains(missing, name) {
		t.Errorf("from the full backup: %t, from the log: %t, missing: %s", readable.Load(), logged.Load(), missing)
	}
}

// Log headers omit a node while it is down, so the node may have joined long before the first
// sampled header that lists it. The loss of its log must be detected for those earlier times too.
func TestMissingLogOfANodeThatWasDown(t *testing.T) {
	w := &archiveWriter{t: t, backend: memarchive.New(), node: 1, process: 1}
	for s := range 40 {
		w.members = []archive.MemberProgress{{Node: [16]byte{1}, ArchivedUntil: boundaryAt(s)}}
		if s >= 5 && s < 10 || s >= 30 {
			w.members = append(w.members, archive.MemberProgress{Node: [16]byte{2}, ArchivedUntil: boundaryAt(s)})
		}
		w.writeLogObject(boundaryAt(s), boundaryAt(s+1), nil)
	}
	// A metadata object at second 20 makes Read sample the log header of that second.
	w.backend.MutateObject(archive.MetadataName{At: boundaryAt(20), Fingerprint: 1}.String(), func([]byte) []byte {
		return []byte("unread")
	})
	cut, err := mustReadHistory(t, w.backend).PlanCut(t.Context(),
		Bucket{ID: 7, Created: withinSecond(0)}, boundaryAt(15), boundaryAt(0))
	if err == nil {
		err = cut.ForEachItem(t.Context(), func([]byte, causal.State) error { return nil })
	}
	if err == nil || !strings.Contains(err.Error(), "log/02") {
		t.Errorf("%v, want a refusal that names the log of node 2", err)
	}
}
