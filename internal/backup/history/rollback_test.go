package history

import (
	"errors"
	"strings"
	"testing"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/test/memarchive"
)

// restart describes a two-node archive in which node 2 restarts. Its first process (ID 21) uploads
// until second 20. Its second process (ID 22) starts at second 30, from a disk that records only
// the uploads up to second diskArchivedUntil.
type restart struct {
	disk int
	// spooled is the last second of the segments that process 22 finds in the spool and uploads
	// first.
	spooled int
	// early makes node 1 report archive progress for process 22 before that process's first upload.
	early bool
	// old is the node that runs an older release.
	old byte
	// packed adds one pack each for node 1 and process 22.
	packed bool
}

func (r restart) write(t *testing.T) *memarchive.Backend {
	w := &writer{t: t, backend: memarchive.New()}
	document := archive.MetadataName{At: second(0), Fingerprint: 1}
	w.backend.Change(document.String(), func([]byte) []byte { return []byte("unread") })
	put := func(process uint64, number, with, from, end int, peer int, segments ...archive.Segment) {
		node := byte(process / 10)
		head := archive.LogHeader{Frontier: second(max(min(end, peer), 1) - 1), ArchivedUntil: second(end),
			Segments: segments}
		head.Members = []archive.MemberProgress{{Node: [16]byte{node}, ArchivedUntil: second(end)}}
		if peer > 0 {
			head.Members = append(head.Members,
				archive.MemberProgress{Node: [16]byte{3 - node}, ArchivedUntil: second(peer)})
		}
		if node != r.old {
			head.Metadata = document
		}
		w.seal(archive.Name{
			Kind: archive.KindLog, Node: [16]byte{node}, Process: process, Number: uint64(number),
			NumEarlierMerged: uint64(with),
			From:             second(from), End: second(end),
		}, head.Append(nil), nil, nil)
	}
	segment := func(process uint64, from, end int) archive.Segment {
		return archive.Segment{From: second(from), End: second(end), Process: process}
	}
	for s := 1; s <= 40; s++ {
		claim := s - 1
		switch {
		case r.early && s >= 27 && s <= 30:
		case s > 22 && s <= 30:
			claim = 0 // node 2 is down
		case s > 20 && s <= 30:
			claim = 20
		}
		put(11, s, 0, s-1, s, claim, segment(11, s-1, s))
		if s <= 20 {
			put(21, s, 0, s-1, s, s-1, segment(21, s-1, s))
		}
	}
	var all []archive.Segment
	if r.spooled > 0 {
		all = append(all, segment(21, r.disk, r.spooled))
	}
	all = append(all, segment(22, max(r.disk, r.spooled), 30))
	for s := 31; s <= 40; s++ {
		all = append(all, segment(22, s-1, s))
	}
	seconds := func(s archive.Segment) (from, end int) {
		return int(s.From.Time().Sub(second(0).Time()).Seconds()), int(s.End.Time().Sub(second(0).Time()).Seconds())
	}
	for i, s := range all {
		from, end := seconds(s)
		put(22, i+1, 0, from, end, end-1, s)
	}
	if r.packed {
		put(11, 40, 39, 0, 40, 39)
		put(22, len(all), len(all)-1, r.disk, 40, 39, all...)
	}
	return w.backend
}

func TestRollbackDoesNotHideAMissingTail(t *testing.T) {
	for name, r := range map[string]restart{
		"rollback":               {disk: 5},
		"spooled segments":       {disk: 5, spooled: 7},
		"packs":                  {disk: 5, spooled: 7, packed: true},
		"image predates the log": {},
	} {
		t.Run(name, func(t *testing.T) {
			for kept := range 20 {
				place := r.write(t)
				for _, text := range place.Names() {
					if n, _ := archive.ParseName(text); n.Process == 21 && n.End > second(kept) {
						place.Change(text, func([]byte) []byte { return nil })
					}
				}
				h := read(t, place)
				// A nonzero start simulates a restore that reads the log from the low watermark of
				// a later full backup.
				for _, from := range []int{0, 19, 30} {
					_, err := h.PlanLogOnlyCut(t.Context(), Bucket{ID: 7}, second(from), second(35))
					if _, ok := errors.AsType[*IncompleteError](err); !ok || !strings.Contains(err.Error(), "log/02") {
						t.Fatalf("%d objects kept, from second %d: %v, want a refusal that names node 2", kept, from, err)
					}
				}
				for _, span := range [][2]int{{0, kept}, {33, 35}} {
					if _, err := h.PlanLogOnlyCut(t.Context(), Bucket{ID: 7}, second(span[0]),
						second(span[1])); err != nil {
						t.Fatalf("%d objects kept, seconds %v: %v", kept, span, err)
					}
				}
			}
		})
	}
}

func TestIntactRestartsHaveNoGaps(t *testing.T) {
	for name, r := range map[string]restart{
		"clean restart":         {disk: 20},
		"crash":                 {disk: 18, spooled: 22},
		"crash with packs":      {disk: 18, spooled: 22, packed: true},
		"rollback":              {disk: 5, spooled: 7},
		"rollback with packs":   {disk: 5, packed: true},
		"peer of older release": {disk: 18, early: true, old: 1},
		"node of older release": {disk: 18, early: true, old: 2},
	} {
		t.Run(name, func(t *testing.T) {
			place := r.write(t)
			h := read(t, place)
			for _, text := range place.Names() { // as verify does
				if n, ok := archive.ParseName(text); ok {
					_, _, err := h.openLog(t.Context(), n)
					must(t, err)
				}
			}
			if _, err := h.PlanLogOnlyCut(t.Context(), Bucket{ID: 7}, second(0), second(39)); err != nil {
				t.Error(err)
			}
		})
	}
}
