package backup

import (
	"errors"
	"slices"
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/spool"
	"github.com/starling-db/starling/storage"
)

func TestArchivedTimeWaitsForReplacement(t *testing.T) {
	file := func(from, end causal.HLC, bytes int64) spool.File {
		return spool.File{Segment: archive.Segment{From: from, End: end}, Bytes: bytes}
	}
	damaged := file(11, 12, 1)
	damaged.IsDamaged = true
	for name, test := range map[string]struct {
		pending  []spool.File
		numFiles int
		until    causal.HLC
	}{
		"no damage":                   {[]spool.File{file(10, 11, 1), file(12, 13, 1)}, 2, 20},
		"a backlog":                   {[]spool.File{file(12, 13, maxObjectBytes), file(13, 14, 1)}, 1, 13},
		"a damaged file":              {[]spool.File{file(10, 11, 1), damaged, file(12, 13, 1)}, 2, 10},
		"only a damaged file":         {[]spool.File{damaged}, 0, 10},
		"a replacement in a backlog":  {[]spool.File{file(12, 13, maxObjectBytes), file(11, 20, 1)}, 1, 10},
		"a replacement in this batch": {[]spool.File{file(12, 13, 1), file(11, 20, 1)}, 2, 20},
	} {
		files, until, isAll := selectFiles(test.pending, 10, 20)
		if len(files) != test.numFiles || until != test.until || isAll != (test.numFiles == len(test.pending)) {
			t.Errorf("%s: got %d files up to %d (all: %t), want %d up to %d", name, len(files), until, isAll, test.numFiles, test.until)
		}
	}
}

// spoolRemovedItem spools a second with an item that is not in the database, as after a handoff.
func (r *spoolingRig) spoolRemovedItem() spool.File {
	state := causal.State{Versions: []causal.Version{{Dot: causal.Dot{HLC: r.opts.Clock.Peek()}}}}
	r.opts.Store.BackupChangeLog().RecordState(storage.Key{Bucket: 1}, state)
	r.spoolNextSecond()
	files := r.spool.PendingFiles()
	return files[len(files)-1]
}

func TestReplacementAsksPeersForRemovedItems(t *testing.T) {
	r := newSpoolingRig(t)
	f := r.spoolRemovedItem()
	_ = r.spool.MarkDamaged(f, errors.New("injected")) // returns its argument
	if r.Drained() {
		t.Error("the node is drained before it has replaced the file")
	}
	r.spoolNextSecond()
	if files := r.spool.PendingFiles(); len(files) != 1 || !files[0].IsReplacement() || files[0].From != f.From {
		t.Errorf("the spool has %+v, want a replacement from %v", files, f.From)
	}
	if rescan, _ := r.ledger.ownRescans(); rescan == nil || rescan.archivedUntil != f.From {
		t.Errorf("got the rescan %+v, want one from %v", rescan, f.From)
	}
}

// An attempt to upload the abandoned batch may still arrive, and must then sort before the next objects.
func TestBatchWithDamagedFileIsAbandoned(t *testing.T) {
	r := newSpoolingRig(t)
	f := r.spoolRemovedItem()
	first := r.nextBatch(false)
	if r.nextBatch(false) != first {
		t.Fatal("a retry has another batch")
	}
	_ = r.spool.MarkDamaged(f, errors.New("injected")) // returns its argument
	next := r.nextBatch(false)
	if slices.ContainsFunc(next.files, func(o spool.File) bool { return o.Number() == f.Number() }) ||
		next.archivedUntil > f.From || next.name.SeqNum != first.name.SeqNum || next.name.End < first.name.End {
		t.Errorf("the batch %v is followed by %v, which has %d files and archives up to %v",
			first.name, next.name, len(next.files), next.archivedUntil)
	}
}
