package backup

import (
	"testing"
	"time"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/ring"
)

// A log header's entry for a member must reflect only uploaded objects, even if the member has
// restarted and reports later idle progress.
func TestHeaderReportsOnlyUploadedObjects(t *testing.T) {
	ids := []ring.NodeID{{1}, {2}}
	l, peer := newProgressLedger(ids[0], 11), newProgressLedger(ids[1], 21)
	peer.archivedUntil, peer.lastHeader = 10, archive.LogHeader{ArchivedUntil: 10}
	l.applyReport(ids[1], 21, peer.report(), time.Now())
	peer = newProgressLedger(ids[1], 22)
	peer.archivedUntil, peer.idleUntil = 10, 100
	l.applyReport(ids[1], 22, peer.report(), time.Now())
	l.archivedUntil = 100
	if head := l.nextLogHeader(ids, 100); head.Frontier != 100 || head.Members[1].ArchivedUntil != 10 {
		t.Errorf("%+v", head)
	}
}

func TestTruncatedHeadersCoverAllMembers(t *testing.T) {
	var ids []ring.NodeID
	for i := range maxHeaderMembers + 1 {
		ids = append(ids, ring.NodeID{byte(i + 1)})
	}
	named := make(map[[16]byte]int)
	for _, id := range ids {
		l := newProgressLedger(id, 1)
		l.metadataName = archive.MetadataName{At: 5, Fingerprint: 6}
		head, err := archive.DecodeLogHeader(l.nextLogHeader(ids, 10).Append(nil))
		if err != nil || !head.MembersTruncated || head.Metadata != l.metadataName {
			t.Fatalf("%+v, %v", head, err)
		}
		for _, m := range head.Members {
			named[m.Node]++
		}
	}
	for _, id := range ids {
		if named[id] != numPeersInTruncatedHeader {
			t.Errorf("%d headers name node %v", named[id], id)
		}
	}
}

func TestNewProcessAdoptsAPeersMetadataName(t *testing.T) {
	ids := []ring.NodeID{{1}, {2}}
	l, peer := newProgressLedger(ids[0], 11), newProgressLedger(ids[1], 21)
	peer.lastHeader = archive.LogHeader{ArchivedUntil: 10, Metadata: archive.MetadataName{At: 5, Fingerprint: 6}}
	l.applyReport(ids[1], 21, peer.report(), time.Now())
	if got := l.nextLogHeader(ids, 10).Metadata; got != peer.lastHeader.Metadata {
		t.Errorf("the header names %v, want the peer's metadata", got)
	}
	l.metadataName = archive.MetadataName{At: 8, Fingerprint: 9}
	l.applyReport(ids[1], 21, peer.report(), time.Now())
	if got := l.nextLogHeader(ids, 10).Metadata; got.Fingerprint != 9 {
		t.Errorf("the header names %v, want the metadata that this node archived", got)
	}
}

// A removed member stays in the headers until its peers have archived its writes. Its idle progress
// must not appear there, or a restore would look for log objects that never existed.
func TestHeaderReportsOnlyUploadedObjectsOfRemovedMember(t *testing.T) {
	ids := []ring.NodeID{{1}, {2}}
	l, peer := newProgressLedger(ids[0], 11), newProgressLedger(ids[1], 21)
	peer.archivedUntil = 10
	peer.lastHeader = archive.LogHeader{ArchivedUntil: 10}
	peer.idleUntil = 100
	l.applyReport(ids[1], 21, peer.report(), time.Now())
	dead := func(ring.NodeID) peerHealth { return peerHealth{gossipDead: true} }
	l.updateLiveness(ids, dead, time.Now(), true)
	l.updateLiveness(ids[:1], dead, time.Now(), true)
	if got := l.nextLogHeader(ids[:1], 200).Members; len(got) != 2 || got[1].ArchivedUntil != 10 {
		t.Errorf("the header lists %+v, want the removed member at 10", got)
	}
}
