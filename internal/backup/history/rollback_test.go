package history

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/test/fake/memarchive"
)

// restartScenario describes a two-node archive in which node 2 restarts. Its first process (ID 21) uploads
// until second 20. Its second process (ID 22) starts at second 30, from a disk that records only
// the uploads up to second diskArchivedUntil.
type restartScenario struct {
	diskArchivedUntil int
	// spooledUntil is the last second of the segments that process 22 finds in the spool and uploads
	// first.
	spooledUntil int
	// peerReportsEarly makes node 1 report archive progress for process 22 before that process's
	// first upload.
	peerReportsEarly bool
	// oldReleaseNode is the node that runs an older release.
	oldReleaseNode byte
	// withPacks adds one pack each for node 1 and process 22.
	withPacks bool
}

func (r restartScenario) writeArchive(t *testing.T) *memarchive.Backend {
	w := &archiveWriter{t: t, backend: memarchive.New()}
	document := archive.MetadataName{At: boundaryAt(0), Fingerprint: 1}
	w.backend.MutateObject(document.String(), func([]byte) []byte { return []byte("unread") })
	put := func(process uint64, number, numMerged, from, end int, peer int, segments ...archive.Segment) {
		node := byte(process / 10)
		head := archive.LogHeader{Frontier: boundaryAt(max(min(end, peer), 1) - 1), ArchivedUntil: boundaryAt(end),
			Segments: segments}
		head.Members = []archive.MemberProgress{{Node: [16]byte{node}, ArchivedUntil: boundaryAt(end)}}
		if peer > 0 {
			head.Members = append(head.Members,
				archive.MemberProgress{Node: [16]byte{3 - node}, ArchivedUntil: boundaryAt(peer)})
		}
		if node != r.oldReleaseNode {
			head.Metadata = document
		}
		w.sealAndUpload(archive.Name{
			Kind: archive.KindLog, Node: [16]byte{node}, ProcessID: process, SeqNum: uint64(number),
			NumEarlierMerged: uint64(numMerged),
			From:             boundaryAt(from), End: boundaryAt(end),
		}, head.Append(nil), nil, nil)
	}
	segment := func(process uint64, from, end int) archive.Segment {
		return archive.Segment{From: boundaryAt(from), End: boundaryAt(end), ProcessID: process}
	}
	for s := 1; s <= 40; s++ {
		peerProgress := s - 1
		switch {
		case r.peerReportsEarly && s >= 27 && s <= 30:
		case s > 22 && s <= 30:
			peerProgress = 0 // node 2 is down
		case s > 20 && s <= 30:
			peerProgress = 20
		}
		put(11, s, 0, s-1, s, peerProgress, segment(11, s-1, s))
		if s <= 20 {
			put(21, s, 0, s-1, s, s-1, segment(21, s-1, s))
		}
	}
	var all []archive.Segment
	if r.spooledUntil > 0 {
		all = append(all, segment(21, r.diskArchivedUntil, r.spooledUntil))
	}
	all = append(all, segment(22, max(r.diskArchivedUntil, r.spooledUntil), 30))
	for s := 31; s <= 40; s++ {
		all = append(all, segment(22, s-1, s))
	}
	seconds := func(s archive.Segment) (from, end int) {
		return int(s.From.Time().Sub(boundaryAt(0).Time()).Seconds()),
			int(s.End.Time().Sub(boundaryAt(0).Time()).Seconds())
	}
	for i, s := range all {
		from, end := seconds(s)
		put(22, i+1, 0, from, end, end-1, s)
	}
	if r.withPacks {
		put(11, 40, 39, 0, 40, 39)
		put(22, len(all), len(all)-1, r.diskArchivedUntil, 40, 39, all...)
	}
	return w.backend
}

func TestRollbackDoesNotHideAMissingTail(t *testing.T) {
	for name, r := range map[string]restartScenario{
		"rollback":               {diskArchivedUntil: 5},
		"spooled segments":       {diskArchivedUntil: 5, spooledUntil: 7},
		"packs":                  {diskArchivedUntil: 5, spooledUntil: 7, withPacks: true},
		"image predates the log": {},
	} {
		t.Run(name, func(t *testing.T) {
			for kept := range 20 {
				place := r.writeArchive(t)
				for _, text := range place.Names() {
					if n, _ := archive.ParseName(text); n.ProcessID == 21 && n.End > boundaryAt(kept) {
						place.MutateObject(text, func([]byte) []byte { return nil })
					}
				}
				h := mustReadHistory(t, place)
				// A nonzero start simulates a restore that reads the log from the low watermark of
				// a later full backup.
				for _, from := range []int{0, 19, 30} {
					_, err := h.PlanChangesFromLog(t.Context(), Bucket{ID: 7}, boundaryAt(from), boundaryAt(35))
					if _, ok := errors.AsType[*IncompleteError](err); !ok || !strings.Contains(err.Error(), "log/02") {
						t.Fatalf("%d objects kept, from second %d: %v, want a refusal that names node 2", kept, from, err)
					}
				}
				for _, span := range [][2]int{{0, kept}, {33, 35}} {
					if _, err := h.PlanChangesFromLog(t.Context(), Bucket{ID: 7}, boundaryAt(span[0]),
						boundaryAt(span[1])); err != nil {
						t.Fatalf("%d objects kept, seconds %v: %v", kept, span, err)
					}
				}
			}
		})
	}
}

func TestIntactRestartsHaveNoGaps(t *testing.T) {
	for name, r := range map[string]restartScenario{
		"clean restart":         {diskArchivedUntil: 20},
		"crash":                 {diskArchivedUntil: 18, spooledUntil: 22},
		"crash with packs":      {diskArchivedUntil: 18, spooledUntil: 22, withPacks: true},
		"rollback":              {diskArchivedUntil: 5, spooledUntil: 7},
		"rollback with packs":   {diskArchivedUntil: 5, withPacks: true},
		"peer of older release": {diskArchivedUntil: 18, peerReportsEarly: true, oldReleaseNode: 1},
		"node of older release": {diskArchivedUntil: 18, peerReportsEarly: true, oldReleaseNode: 2},
	} {
		t.Run(name, func(t *testing.T) {
			place := r.writeArchive(t)
			h := mustReadHistory(t, place)
			for _, text := range place.Names() { // as verify does
				if n, ok := archive.ParseName(text); ok {
					_, _, err := h.openLog(t.Context(), n)
					must(t, err)
				}
			}
			if _, err := h.PlanChangesFromLog(t.Context(), Bucket{ID: 7}, boundaryAt(0), boundaryAt(39)); err != nil {
				t.Error(err)
			}
		})
	}
}

// A node that restarts in order to switch archives leaves its previous process's last objects in the
// other archive. That resembles a loss behind a rollback.
func TestSwitchExplainsTheGapBeforeARestart(t *testing.T) {
	note := func(node byte, from, end int) archive.Switch {
		return archive.Switch{Node: [16]byte{node}, Span: archive.Span{From: boundaryAt(from), End: boundaryAt(end)}}
	}
	emptied := note(2, 10, 30)
	emptied.WasEmptied = true
	for name, c := range map[string]struct {
		notes []archive.Switch
		want  bool
	}{
		"the node switches last":        {[]archive.Switch{note(1, -9, 29), note(2, 10, 30)}, true},
		"the node returns much later":   {[]archive.Switch{note(1, -900, -600), note(2, -900, 35)}, true},
		"the node wrote no note":        {[]archive.Switch{note(1, -9, 30)}, true},
		"the restart follows the note":  {[]archive.Switch{note(1, -9, 35), note(2, -9, 29)}, false},
		"the restart precedes the note": {[]archive.Switch{note(2, 31, 38)}, false},
		"the archive was emptied":       {[]archive.Switch{emptied}, false},
	} {
		t.Run(name, func(t *testing.T) {
			place := restartScenario{diskArchivedUntil: 5}.writeArchive(t)
			for _, text := range place.Names() {
				if n, _ := archive.ParseName(text); n.ProcessID == 21 && n.End > boundaryAt(10) {
					place.MutateObject(text, func([]byte) []byte { return nil })
				}
			}
			for _, sw := range c.notes {
				place.MutateObject(testKey.SwitchName(sw), func([]byte) []byte { return []byte("unread") })
			}
			gaps := mustReadHistory(t, place).Gaps()
			i := slices.IndexFunc(gaps, func(g Gap) bool { return strings.Contains(g.Description, "segments after") })
			if i < 0 || gaps[i].Span.End != boundaryAt(33) {
				t.Fatalf("the gaps are %v, want one that ends 3 seconds after the restart", gaps)
			}
			if gaps[i].PrecedesSwitch != c.want {
				t.Errorf("PrecedesSwitch is %t for %v", !c.want, gaps[i])
			}
		})
	}
}
