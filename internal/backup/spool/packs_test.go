package spool

import (
	"slices"
	"testing"

	"github.com/starling-db/starling/internal/backup/archive"
)

// TestPacksSpanTenMinutes checks that half an hour of log objects, one every two seconds, forms
// three ten-minute packs.
func TestPacksSpanTenMinutes(t *testing.T) {
	var p PackBuilder
	var got []*Pack
	for n := 1; n <= 901; n++ {
		var files []File
		if n%3 > 0 { // every third object has no writes
			files = []File{{Bytes: 10, number: uint64(2 * n)}, {Bytes: 10, number: uint64(2*n + 1)}}
		}
		name := archive.Name{
			Kind: archive.KindLog, ProcessID: 5, SeqNum: uint64(n),
			From: boundaryAt(2 * (n - 1)), End: boundaryAt(2 * n),
		}
		if pack := p.Add(name, archive.LogHeader{ArchivedUntil: name.End}, files); pack != nil {
			got = append(got, pack)
		}
	}
	if len(got) != 3 {
		t.Fatalf("%d packs", len(got))
	}
	numbers := func(pack *Pack) (out []uint64) {
		for _, f := range pack.Files {
			out = append(out, f.number)
		}
		return out
	}
	for i, pack := range got {
		// A boundary lies just before its second, so it belongs to the preceding ten-minute period.
		last := 300 * (i + 1)
		want := archive.Name{Kind: archive.KindLog, ProcessID: 5, SeqNum: uint64(last), From: boundaryAt(600 * i),
			End: boundaryAt(600 * (i + 1)), NumEarlierMerged: 299}
		if pack.Name != want || pack.Header.ArchivedUntil != want.End || len(pack.Files) != 400 ||
			!slices.IsSorted(numbers(pack)) {
			t.Errorf("pack %d: %s with %d files, want %s", i, pack.Name, len(pack.Files), want)
		}
	}
}

func TestPacksAreBounded(t *testing.T) {
	var p PackBuilder
	for n, want := range []int{0, 0, 2, 0, 0} {
		name := archive.Name{Kind: archive.KindLog, SeqNum: uint64(n + 1), End: boundaryAt(n + 1)}
		size := int64(maxPackBytes / 2)
		if n == 2 {
			size = maxPackBytes // a single object does not form a pack
		}
		got := 0
		if pack := p.Add(name, archive.LogHeader{}, []File{{Bytes: size}}); pack != nil {
			got = len(pack.Files)
		}
		if got != want {
			t.Errorf("object %d: a pack of %d files, want %d", n+1, got, want)
		}
	}
}

// TestPackHasNoGaps checks that a pack ends at a gap in the object numbers, which occurs if a
// failure kept an object from being added.
func TestPackHasNoGaps(t *testing.T) {
	var p PackBuilder
	for _, number := range []uint64{1, 2, 4, 5} {
		name := archive.Name{Kind: archive.KindLog, SeqNum: number, End: boundaryAt(1)}
		pack := p.Add(name, archive.LogHeader{}, []File{{Bytes: 1}})
		if (pack != nil) != (number == 4) {
			t.Fatalf("object %d ends the pack %v", number, pack)
		}
		if pack != nil && (pack.Name.SeqNum != 2 || pack.Name.NumEarlierMerged != 1 || len(pack.Files) != 2) {
			t.Errorf("the pack is %s with %d files", pack.Name, len(pack.Files))
		}
	}
}

// A pack keeps only the header of its last object, so that header must have the highest progress
// reported for each peer.
func TestPackEndsBeforePeerProgressRegresses(t *testing.T) {
	var p PackBuilder
	for i, peerProgress := range []int{1, 2, 0, 0, 5, 6, 3} { // 0: the peer is down
		name := archive.Name{Kind: archive.KindLog, SeqNum: uint64(i + 1), End: boundaryAt(i + 1)}
		var head archive.LogHeader
		if peerProgress > 0 {
			head.Members = []archive.MemberProgress{{Node: [16]byte{2}, ArchivedUntil: boundaryAt(peerProgress)}}
		}
		if pack := p.Add(name, head, nil); (pack != nil) != (i == 2 || i == 6) {
			t.Errorf("object %d ends the pack %v", i+1, pack)
		}
	}
}

func TestPackEndsBeforeRecovery(t *testing.T) {
	alone := archive.LogHeader{Members: []archive.MemberProgress{{Node: [16]byte{1}}}}
	for name, c := range map[string]struct {
		header archive.LogHeader
		files  []File
	}{
		"a member returns":     {header: archive.LogHeader{Members: []archive.MemberProgress{{Node: [16]byte{1}}, {Node: [16]byte{2}}}}},
		"a period is repeated": {alone, []File{{Segment: archive.Segment{From: boundaryAt(1), End: boundaryAt(4)}}}},
	} {
		var p PackBuilder
		p.Add(archive.Name{SeqNum: 1, End: boundaryAt(2)}, alone, nil)
		p.Add(archive.Name{SeqNum: 2, End: boundaryAt(3)}, alone, nil)
		if p.Add(archive.Name{SeqNum: 3, End: boundaryAt(4)}, c.header, c.files) == nil {
			t.Errorf("%s: the pack continues", name)
		}
	}
}
