package backup

import (
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/spool"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/storage"
)

// spoolingRig is an archiver with a real store and spool, whose steps the test runs.
type spoolingRig struct {
	*Archiver
	t       *testing.T
	seconds atomic.Int64 // the wall clock
}

// newSpoolingRig returns an archiver that has spooled a few seconds and retains none of their segments.
func newSpoolingRig(t *testing.T) *spoolingRig {
	r := &spoolingRig{Archiver: serviceWithoutArchive(t, new(time.Time)).Archiver, t: t}
	r.seconds.Store(1777896000)
	r.opts.Clock = causal.NewClock(func() time.Time { return time.Unix(r.seconds.Load(), 0) }, 0, 0)
	r.opts.Log, r.opts.Config.MaxSpoolBytes = slog.New(slog.DiscardHandler), 1<<20
	r.opts.Store.UseClock(r.opts.Clock)
	var err error
	r.spool, err = spool.Open(spool.Options{FS: vfs.NewMem(), Dir: "spool", MaxPendingBytes: 1 << 20})
	r.must(err)
	r.started, r.spooledUntil = true, r.opts.Clock.Peek().Boundary()
	r.must(r.opts.Store.BackupChangeLog().Start(t.Context(), r.spooledUntil))
	for range 3 {
		r.spoolNextSecond()
	}
	r.must(r.releaseSegments(causal.MaxHLC))
	r.must(r.spool.MarkArchived(r.spool.PendingFiles(), r.opts.Clock.WallTime()))
	return r
}

func (r *spoolingRig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *spoolingRig) finishSegment() error {
	r.seconds.Add(1)
	return r.opts.Store.BackupChangeLog().MaybeRotate()
}

func (r *spoolingRig) spoolNextSecond() {
	r.t.Helper()
	r.must(r.finishSegment())
	r.must(r.spoolPendingSegments(r.t.Context()))
}

// overflow fails to spool the next segment.
func (r *spoolingRig) overflow() {
	r.t.Helper()
	r.opts.Store.BackupChangeLog().RecordState(storage.Key{Bucket: 1}, causal.State{})
	r.must(r.finishSegment())
	r.spool.MaxPendingBytes = 0
	if err := r.spoolPendingSegments(r.t.Context()); !errors.As(err, new(*spool.FullError)) {
		r.t.Fatalf("got %v, want a full spool", err)
	}
	r.spool.MaxPendingBytes = 1 << 20
}

// startOldTakeover takes over a process whose unarchived writes precede the retained segments.
func (r *spoolingRig) startOldTakeover() processTakeover {
	r.t.Helper()
	r.requestTakeover(7, r.spooledUntil.Boundary().Boundary())
	r.must(r.takeOverEndedProcesses(r.t.Context()))
	return r.takeovers[0]
}

// Any write can finish a segment. If such a segment outlived an overflow, spooling it would skip the
// discarded period.
func TestOverflowWhileSegmentsFinish(t *testing.T) {
	r := newSpoolingRig(t)
	for range 500 {
		var rotating sync.WaitGroup
		var numFinished atomic.Int32
		rotating.Go(func() {
			for range 20 {
				if err := r.finishSegment(); err != nil {
					t.Error(err)
				}
				numFinished.Add(1)
			}
		})
		for numFinished.Load() == 0 { // blocking would let the other goroutine finish first
		}
		_ = r.handleOverflow(&spool.FullError{}) // returns its argument
		rotating.Wait()
		r.must(r.finishSegment())
		if next := r.unspooledSegments()[0]; next.Start != r.spooledUntil {
			t.Fatalf("the spool ends at %v, but the next segment starts at %v", r.spooledUntil, next.Start)
		}
		_ = r.handleOverflow(&spool.FullError{})
	}
}

func TestOverflowKeepsThePeriodOfATakeover(t *testing.T) {
	r := newSpoolingRig(t)
	takeover := r.startOldTakeover()
	r.overflow()
	r.spoolNextSecond()
	if files := r.spool.PendingFiles(); len(files) != 1 || files[0].From != takeover.from {
		t.Errorf("the spool has %+v, want a segment from %v", files, takeover.from)
	}
}

// Space may be free by the first tick, so a starting node must not give up on the exact segment.
func TestSpoolDowntimeStartsNoOverflow(t *testing.T) {
	r := newSpoolingRig(t)
	r.opts.Store.BackupChangeLog().RecordState(storage.Key{Bucket: 1}, causal.State{})
	r.seconds.Add(1)
	r.spool.MaxPendingBytes = 0
	if err := r.SpoolDowntime(t.Context()); !errors.As(err, new(*spool.FullError)) {
		t.Fatalf("got %v, want a full spool", err)
	}
	r.spool.MaxPendingBytes = 1 << 20
	r.spoolNextSecond()
	if files := r.spool.PendingFiles(); len(files) != 1 || files[0].IsOverflow() {
		t.Errorf("the spool has %+v, want one ordinary segment", files)
	}
}

// The timeout would abandon a segment after some of its parts, which the next tick would write again.
func TestSpoolDowntimeLeavesOverflowToTick(t *testing.T) {
	r := newSpoolingRig(t)
	r.overflow()
	r.seconds.Add(1)
	r.must(r.SpoolDowntime(t.Context()))
	if n := len(r.unspooledSegments()); n != 1 {
		t.Errorf("%d segments await the tick, want 1", n)
	}
}

// Segments finish while a large one is spooled, so a takeover can start with a backlog.
func TestTakeoverWaitsForItsSegment(t *testing.T) {
	r := newSpoolingRig(t)
	r.must(r.finishSegment())
	takeover := r.startOldTakeover()
	r.must(r.spoolPendingSegments(t.Context()))
	if r.spooledUntil >= takeover.until {
		t.Error("the takeover is complete before its segment is spooled")
	}
	r.spoolNextSecond()
	isExtended := func(f spool.File) bool { return f.From == takeover.from }
	if r.spooledUntil < takeover.until || !slices.ContainsFunc(r.spool.PendingFiles(), isExtended) {
		t.Errorf("the takeover %+v is incomplete with the files %+v", takeover, r.spool.PendingFiles())
	}
}

// A node that leaves the cluster waits for Drained, because its peers do not take it over.
func TestOverflowIsNotDrained(t *testing.T) {
	r := newSpoolingRig(t)
	r.overflow()
	if r.Drained() {
		t.Error("the node is drained before it has replaced the discarded segments")
	}
	r.spoolNextSecond()
	if !r.Drained() {
		t.Error("the node is not drained after an overflow without changes")
	}
}

// A stale progress report, or the saved state of a crashed node, must not cause a period to be archived again.
func TestStaleProgressArchivesNothingAgain(t *testing.T) {
	const process, successor = 7, 8
	peer := testNodeID(2)
	ended := func(process uint64, archived causal.HLC, own bool) *peerpb.ArchiveReport {
		return &peerpb.ArchiveReport{
			Ended: []*peerpb.EndedProcess{{Process: process, Archived: uint64(archived), Own: own}},
		}
	}
	takeOver := func(r *spoolingRig) {
		r.ledger.endedProcesses[process] = &endedProcess{node: peer, archivedUntil: r.spooledUntil}
		r.spoolNextSecond()
		r.must(r.releaseSegments(causal.MaxHLC))
	}
	for name, news := range map[string]func(r *spoolingRig, old causal.HLC){
		"the peer returns just before a tick": func(r *spoolingRig, _ causal.HLC) {
			takeOver(r)
			r.OnPeerReport(peer, process, new(peerpb.ArchiveReport))
		},
		"the peer took this node for dead": func(r *spoolingRig, old causal.HLC) {
			r.OnPeerReport(peer, process, ended(r.ledger.processID, old, false))
		},
		"a third node took the peer for dead": func(r *spoolingRig, old causal.HLC) {
			r.OnPeerReport(testNodeID(3), 9, ended(process, old, false))
			r.OnPeerReport(peer, process, new(peerpb.ArchiveReport))
		},
		"the peer restarts after the takeover": func(r *spoolingRig, old causal.HLC) {
			takeOver(r)
			r.OnPeerReport(peer, successor, ended(process, old, true))
		},
		"the peer restarts unnoticed": func(r *spoolingRig, old causal.HLC) {
			r.OnPeerReport(peer, process, &peerpb.ArchiveReport{Archived: uint64(r.spooledUntil)})
			r.OnPeerReport(peer, successor, ended(process, old, true))
		},
		"this node has restarted": func(r *spoolingRig, old causal.HLC) {
			r.ledger.endedProcesses[process] = &endedProcess{node: r.opts.Self, archivedUntil: old}
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newSpoolingRig(t)
			news(r, r.spooledUntil.Boundary().Boundary())
			r.spoolNextSecond()
			r.spoolNextSecond()
			for _, f := range r.spool.PendingFiles() {
				if f.From < f.End.Boundary() {
					t.Errorf("the spool has a segment from %v to %v", f.From, f.End)
				}
			}
		})
	}
}
