package history

import (
	"testing"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/test/fake/memarchive"
)

// Node 1 uploads a segment from second 1 to 9, with a change in second 7 unless the case says otherwise.
func TestExactnessInsideWideSegment(t *testing.T) {
	type writes = map[archive.Segment][]testWrite
	progressOfNode1 := func(second int) []archive.MemberProgress {
		return []archive.MemberProgress{{Node: [16]byte{1}, ArchivedUntil: boundaryAt(second)}, {Node: [16]byte{3}}}
	}
	withoutNode1 := []archive.MemberProgress{{Node: [16]byte{3}}}
	for name, c := range map[string]struct {
		ownEnd, ownFrontier   int // of node 1's previous object
		peerEnd, peerFrontier int
		peerMembers           []archive.MemberProgress
		peerTookOver          bool
		changedEarly          bool
		label                 uint64
		wantExact             bool
	}{
		"repeats a complete period":     {ownEnd: 8, ownFrontier: 6, wantExact: true},
		"completes a takeover":          {ownEnd: 8, ownFrontier: 3},
		"a peer saw it complete":        {ownEnd: 8, peerEnd: 8, peerFrontier: 6, peerMembers: progressOfNode1(6), wantExact: true},
		"a peer went on without it":     {ownEnd: 8, peerEnd: 20, peerFrontier: 18, peerMembers: withoutNode1, wantExact: true},
		"a peer waited for it":          {ownEnd: 8, peerEnd: 10, peerFrontier: 9, peerMembers: progressOfNode1(9)},
		"a lagging peer waited for it":  {ownEnd: 8, peerEnd: 8, peerFrontier: 6, peerMembers: progressOfNode1(9)},
		"own writes of a cut-off node":  {ownEnd: 1, peerEnd: 8, peerFrontier: 6, peerMembers: withoutNode1},
		"own writes despite a takeover": {ownEnd: 1, peerEnd: 8, peerFrontier: 6, peerTookOver: true},
		"downtime":                      {ownEnd: 1, changedEarly: true, wantExact: true},
		"overflow":                      {ownEnd: 8, ownFrontier: 6, changedEarly: true, label: archive.OverflowProcessID},
	} {
		t.Run(name, func(t *testing.T) {
			place := memarchive.New()
			node, peer := &archiveWriter{t, place, 1, 11, 0, nil}, &archiveWriter{t, place, 2, 22, 0, c.peerMembers}
			node.writeLogObject(boundaryAt(c.ownFrontier), boundaryAt(c.ownEnd), nil)
			wide, changes := segmentBetween(1, 9), []testWrite{{1, "x", withinSecond(3)}, {2, "y", withinSecond(7)}}
			if wide.ProcessID = c.label; c.changedEarly {
				changes = changes[:1]
			}
			node.writeLogObject(boundaryAt(c.ownFrontier), boundaryAt(9), writes{wide: changes})
			node.writeLogObject(boundaryAt(9), boundaryAt(10), nil)
			takeover := writes{}
			if c.peerTookOver {
				takeover[archive.Segment{From: boundaryAt(3), End: boundaryAt(4), ProcessID: 11}] = nil
			}
			peer.writeLogObject(boundaryAt(c.peerFrontier), boundaryAt(c.peerEnd), takeover)
			_, inexact, err := mustReadHistory(t, place).IsInexactAt(t.Context(), boundaryAt(4))
			must(t, err)
			if inexact == c.wantExact {
				t.Errorf("second 4 is exact: %t, want %t", !inexact, c.wantExact)
			}
		})
	}
}

// The first segment of node 1 starts with the archive. It hides nothing if the node is new.
func TestExactnessBeforeJoin(t *testing.T) {
	for _, wasMember := range []bool{false, true} {
		place := memarchive.New()
		node := &archiveWriter{t, place, 1, 11, 0, nil}
		peer := &archiveWriter{t, place, 2, 22, 0, []archive.MemberProgress{{Node: [16]byte{2}}}}
		if wasMember {
			peer.members = append(peer.members, archive.MemberProgress{Node: [16]byte{1}})
		}
		peer.writeLogObject(0, boundaryAt(1), nil)
		peer.members = peer.members[:1]
		peer.writeLogObject(boundaryAt(8), boundaryAt(8), nil)
		node.writeLogObject(0, boundaryAt(9), map[archive.Segment][]testWrite{segmentBetween(0, 9): {{1, "x", withinSecond(8)}}})
		for second, want := range map[int]bool{4: wasMember, 8: true} {
			_, inexact, err := mustReadHistory(t, place).IsInexactAt(t.Context(), boundaryAt(second))
			must(t, err)
			if inexact != want {
				t.Errorf("was a member: %t; second %d is inexact: %t, want %t", wasMember, second, inexact, want)
			}
		}
	}
}

// Node 1 joins in second 3, and crashes in second 4 before its first upload.
func TestExactnessAfterCrashOfNewNode(t *testing.T) {
	place := memarchive.New()
	members := []archive.MemberProgress{{Node: [16]byte{2}}, {Node: [16]byte{1}}}
	node, peer := &archiveWriter{t, place, 1, 11, 0, nil}, &archiveWriter{t, place, 2, 22, 0, members[:1]}
	peer.writeLogObject(boundaryAt(2), boundaryAt(2), nil)
	peer.members = members
	peer.writeLogObject(boundaryAt(3), boundaryAt(5), nil)
	peer.members = members[:1]
	peer.writeLogObject(boundaryAt(20), boundaryAt(20), nil)
	node.writeLogObject(0, boundaryAt(30), map[archive.Segment][]testWrite{segmentBetween(0, 30): {{1, "x", withinSecond(4)}}})
	for second, want := range map[int]bool{2: false, 4: true, 5: false} {
		_, inexact, err := mustReadHistory(t, place).IsInexactAt(t.Context(), boundaryAt(second))
		must(t, err)
		if inexact != want {
			t.Errorf("second %d is inexact: %t, want %t", second, inexact, want)
		}
	}
}
