package backup

import (
	"cmp"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/spool"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/storage"
)

// A restarted node asks its peers to archive their copies of the changes that it has spooled but
// not uploaded, because its disk may be lost before the upload.
func TestResumeAsksPeersToArchiveSpool(t *testing.T) {
	second := func(n int64) causal.HLC { return causal.NewHLC(1_000_000+n*1000, 0).Boundary() }
	for name, c := range map[string]struct {
		complete           bool
		archived, spooled  int64
		endsAt, beginsFrom int64 // in seconds; an endsAt of 0 means that peers are not asked
	}{
		"killed":                           {false, 3, 5, 3, 5},
		"stopped with everything archived": {true, 5, 5, 0, 5},
		"stopped while the archive was unreachable": {true, 3, 5, 3, 5},
		"killed, and nothing was in the spool":      {false, 3, 0, 3, 3},
	} {
		t.Run(name, func(t *testing.T) {
			s, err := spool.Open(spool.Options{FS: vfs.NewMem(), Dir: "spool", MaxPendingBytes: 1 << 20, MaxRetainedBytes: 1 << 20, Retention: time.Hour})
			if err != nil {
				t.Fatal(err)
			}
			if c.spooled > 0 {
				_, err = s.Write(archive.Segment{From: second(2), End: second(c.spooled), ProcessID: 7},
					func(add func(archive.Item) error, _ func() error) error {
						return add(archive.Item{Bucket: 1, Key: []byte("key"), State: []byte("state")})
					})
				if err != nil {
					t.Fatal(err)
				}
			}
			o := &Options{Self: testNodeID(1), Now: time.Now, Log: slog.New(slog.DiscardHandler)}
			a := &Archiver{opts: o, conn: &archiveConn{opts: o}}
			l := newProgressLedger(testNodeID(1), 8)
			from := a.resumeFromSavedState(l, &peerpb.ArchiveMemory{Process: 7, Complete: c.complete,
				Archived: uint64(second(c.archived))}, s)
			if from != second(c.beginsFrom) {
				t.Errorf("log segments begin at %v, want %v", from, second(c.beginsFrom))
			}
			switch e := l.endedProcesses[7]; {
			case (e != nil) != (c.endsAt > 0):
				t.Errorf("wrong takeover request: %v", e)
			case e != nil && e.archivedUntil != second(c.endsAt):
				t.Errorf("peers are asked to take over changes after %v, want %v", e.archivedUntil, second(c.endsAt))
			}
		})
	}
}

// A failed write can leave the first parts of a segment in the spool, before the files of other segments.
func TestResumeRepeatsUnfinishedSegment(t *testing.T) {
	s, err := spool.Open(spool.Options{FS: vfs.NewMem(), Dir: "spool", MaxPendingBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	segment := archive.Segment{From: 3, End: 9, ProcessID: archive.OverflowProcessID}
	_, err = s.Write(segment, func(_ func(archive.Item) error, endPart func() error) error {
		return cmp.Or(endPart(), errPartNotUploaded)
	})
	if !errors.Is(err, errPartNotUploaded) {
		t.Fatal(err)
	}
	o := &Options{Self: testNodeID(1), Now: time.Now, Log: slog.New(slog.DiscardHandler)}
	a := &Archiver{opts: o, conn: &archiveConn{opts: o}}
	state := &peerpb.ArchiveMemory{Process: 7, Archived: uint64(segment.From)}
	if from := a.resumeFromSavedState(newProgressLedger(o.Self, 8), state, s); from != segment.From {
		t.Errorf("log segments begin at %d, want %d", from, segment.From)
	}
}

// When a process that was presumed dead turns out to be alive, a node must durably retract its
// takeover of that process's writes. Otherwise, after a crash, the archive frontier (the time up to
// which all writes are archived) could pass unarchived changes.
func TestRetractedTakeoverSurvivesCrash(t *testing.T) {
	open := func(fs vfs.FS) *Archiver {
		store, err := storage.Open(storage.Options{Dir: "/data", FS: fs, CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = store.Close() })
		return New(Options{Self: testNodeID(1), Store: store}).Archiver
	}
	fs := vfs.NewCrashableMem()
	a := open(fs)
	a.ledger.markTakenOver(7)
	if err := a.saveState(false, a.opts.Store.SetMeta); err != nil {
		t.Fatal(err)
	}
	a.needsStateSave = a.ledger.unmarkTakenOver(7)
	if err := a.saveStateIfDirty(); err != nil {
		t.Fatal(err)
	}
	state, err := open(fs.CrashClone(vfs.CrashCloneCfg{})).loadState()
	if err != nil || state == nil || len(state.GetCovered()) > 0 {
		t.Errorf("got state %v, %v; want no covered processes", state, err)
	}
}
