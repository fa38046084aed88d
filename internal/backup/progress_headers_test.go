package backup

import (
	"crypto/rand"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/test/fake/memarchive"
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

// twoNodeArchive is an archive to which the ledgers of two nodes upload log objects without items.
type twoNodeArchive struct {
	t        *testing.T
	ids      []ring.NodeID
	key      archive.Key
	store    *store.Store
	metadata archive.MetadataName
}

func endOfSecond(n int64) causal.HLC { return archive.BoundaryBefore(time.Unix(1777896000+n, 0)) }

func newTwoNodeArchive(t *testing.T) *twoNodeArchive {
	a := &twoNodeArchive{
		t: t, ids: []ring.NodeID{{1}, {2}}, key: archive.Key{7}, store: memarchive.New().Store(),
		metadata: archive.MetadataName{At: endOfSecond(0), Fingerprint: 1},
	}
	a.create(plaintextObject{name: a.metadata.String()})
	return a
}

func (a *twoNodeArchive) create(o plaintextObject) {
	sealed, size, err := o.seal(a.key, rand.Reader)
	if err == nil {
		err = a.store.Create(a.t.Context(), o.name, sealed, size)
	}
	if err != nil {
		a.t.Fatal(err)
	}
}

// start returns the ledger of a new process, whose node has archived up to the given second.
func (a *twoNodeArchive) start(node int, process uint64, archived int64) *progressLedger {
	l := newProgressLedger(a.ids[node], process)
	l.archivedUntil, l.metadataName = endOfSecond(archived), a.metadata
	return l
}

// upload creates a log object. It has one segment, unless its period is empty.
func (a *twoNodeArchive) upload(l *progressLedger, number uint64, from, until int64) archive.Name {
	name := archive.Name{
		Kind: archive.KindLog, Node: l.self, ProcessID: l.processID, SeqNum: number,
		From: endOfSecond(from), End: endOfSecond(until),
	}
	header := l.nextLogHeader(a.ids, name.End)
	if name.From < name.End {
		header.Segments = []archive.Segment{{From: name.From, End: name.End, ProcessID: l.processID}}
	}
	a.create(plaintextObject{name: name.String(), header: header.Append(nil)})
	l.archivedUntil, l.lastHeader = name.End, header
	return name
}

// gaps returns the gaps after the start of the log.
func (a *twoNodeArchive) gaps() []history.Gap {
	h, err := history.Read(a.t.Context(), a.store, a.key)
	if err != nil {
		a.t.Fatal(err)
	}
	return slices.DeleteFunc(h.Gaps(), func(g history.Gap) bool { return g.Span.End <= endOfSecond(0) })
}

// A node that has just joined uploads an empty object, and a takeover then extends its first segment to
// before that object.
func TestTakeoverByNewNodeCausesNoGap(t *testing.T) {
	a := newTwoNodeArchive(t)
	old, joined := a.start(0, 11, 0), a.start(1, 21, 15)
	joined.logStart = joined.archivedUntil
	a.upload(joined, 1, 15, 15)
	old.applyReport(joined.self, joined.processID, joined.report(), time.Now())
	a.upload(old, 1, 0, 15)
	a.upload(joined, 2, 13, 18)
	old.applyReport(joined.self, joined.processID, joined.report(), time.Now())
	a.upload(old, 2, 15, 19)

	if gaps := a.gaps(); len(gaps) > 0 {
		t.Errorf("the intact archive has gaps: %v", gaps)
	}
	if got := old.lastHeader.Members[1].ArchivedUntil; got != endOfSecond(18) {
		t.Errorf("the header lists node 2 at %v, want the end of its first segment", got)
	}
}

// Node 2 restarts twice, and its second process reports idle progress but uploads nothing. Node 1
// cannot spool, so it keeps waiting for the takeover of that process, and its objects still end
// before the restart after the third process has uploaded.
func TestLaggingPeerCausesNoGapAfterIdleProcess(t *testing.T) {
	a := newTwoNodeArchive(t)
	lagging := a.start(0, 11, 0)
	receiveReport := func(l *progressLedger) { lagging.applyReport(l.self, l.processID, l.report(), time.Now()) }

	first := a.start(1, 21, 0)
	a.upload(lagging, 1, 0, 10)
	a.upload(first, 1, 0, 2)
	lastOfFirst := a.upload(first, 2, 2, 4)
	receiveReport(first)

	idle := a.start(1, 22, 4)
	idle.idleUntil = endOfSecond(5)
	receiveReport(idle)
	lagging.updateLiveness(a.ids, func(ring.NodeID) peerHealth { return peerHealth{} }, time.Now(), true)

	third := a.start(1, 23, 2) // its disk was rolled back
	a.upload(third, 1, 2, 13)
	receiveReport(third)
	a.upload(lagging, 2, 10, 10)

	if gaps := a.gaps(); len(gaps) > 0 {
		t.Errorf("the intact archive has gaps: %v", gaps)
	}
	if got := lagging.lastHeader.Members[1].ArchivedUntil; got != endOfSecond(4) {
		t.Errorf("the header lists node 2 at %v, want the end of its first process", got)
	}

	// That header is the only evidence of the first process's last object.
	if err := a.store.Delete(t.Context(), lastOfFirst.String()); err != nil {
		t.Fatal(err)
	}
	gaps := a.gaps()
	if !slices.ContainsFunc(gaps, func(g history.Gap) bool { return g.Affects(endOfSecond(2), endOfSecond(4)) }) {
		t.Errorf("the gaps %v omit the lost object", gaps)
	}
}

// After a disk rollback, a process can report an idle time that precedes its node's last upload.
func TestHeaderOmitsIdleProgressAfterRollback(t *testing.T) {
	ids := []ring.NodeID{{1}, {2}}
	l, peer := newProgressLedger(ids[0], 11), newProgressLedger(ids[1], 22)
	peer.archivedUntil, peer.lastHeader = 100, archive.LogHeader{ArchivedUntil: 100}
	l.applyReport(ids[1], 22, peer.report(), time.Now())
	peer = newProgressLedger(ids[1], 23)
	peer.archivedUntil, peer.idleUntil = 10, 50
	l.applyReport(ids[1], 23, peer.report(), time.Now())
	if got := l.nextLogHeader(ids, 20).Members[1].ArchivedUntil; got > 10 {
		t.Errorf("the header lists the peer at %d, where no upload ended", got)
	}
}
