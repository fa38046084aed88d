package backup

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/restore"
	"github.com/starling-db/starling/internal/backup/spool"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// Archiver writes this node's log segments to the spool, a queue of files on the local disk, and
// uploads them to the archive. It also exchanges progress reports with the other members to track
// the archive frontier, the time up to which all members' writes are archived.
type Archiver struct {
	opts     *Options
	conn     *archiveConn
	uploader *Uploader
	peers    *peerReports     // modified only under mu, together with the ledger
	restores *restore.Tracker // this node's restore progress, which Report sends to peers

	// spooledUntil is the time up to which all nonempty log segments have been written to the
	// on-disk spool. Only Start, Shutdown and the holder of tickSem modify it, under mu.
	spooledUntil causal.HLC
	tickSem      chan struct{} // serializes tick and SpoolDowntime
	// isStopping is set by Shutdown, when tickLoop and uploadLoop have ended.
	isStopping bool
	// nextReplacementAt is the earliest time for the next attempt to replace damaged spool files. Only the
	// holder of tickSem uses it.
	nextReplacementAt time.Time
	// clockAtStart is the HLC time at which this process resumed. Only Start modifies it.
	clockAtStart causal.HLC

	mu      sync.Mutex
	started bool         // backups are enabled, and this node is recording its changes
	isNew   bool         // this process started without a cluster, and has not recorded changes yet
	quiet   archive.Span // the latest run of empty segments
	spool   *spool.Spool
	// ledger tracks how far each member has archived its writes.
	ledger           *progressLedger
	lastObjectNumber uint64 // sequence number of the last uploaded log object
	// packs groups uploaded log objects into larger, merged objects (see spool.Pack). Only
	// uploadDueBatches accesses it.
	packs struct {
		spool *spool.Spool // the spool that holds the unfinished pack's files
		spool.PackBuilder
	}
	discardPack   atomic.Bool // makes uploadDueBatches abandon the unfinished pack
	inFlightBatch *logBatch   // the batch that is being uploaded, or whose upload has failed
	// packCh passes merged log objects to packLoop for upload.
	packCh        chan packJob
	lastObjectEnd causal.HLC // end time of the last log object
	// abandonedEnd is the end time of the last batch that was given up because of a damaged file.
	abandonedEnd causal.HLC
	// hasUploadedPeriod is set once this process has uploaded a log object with a duration.
	hasUploadedPeriod atomic.Bool
	// spoolOverflowEnd is the end of the last period in which segments were discarded because the spool
	// was full. The archived log has a gap there, so each partition needs a full backup whose low
	// watermark has reached that time. See log_overflow.go.
	spoolOverflowEnd causal.HLC
	// A server process can end before it has archived its writes. This node then takes the process
	// over: it archives the writes that it received from that process.
	//
	// takeoverRequests holds the takeovers that have not started yet. It maps a process ID to a
	// time, and the process's writes after that time must be archived. takeovers lists the
	// takeovers that have started.
	takeoverRequests map[uint64]causal.HLC
	takeovers        []processTakeover
	// needsStateSave is set when the state on disk lists a takeover of a process that has turned
	// out to be alive. See saveStateIfDirty.
	needsStateSave bool
	// lastPeerRecheckTime is when this node last triggered a ping of all members, because a peer
	// reported the failure of a member that still seemed alive. It limits these pings to one per
	// second.
	lastPeerRecheckTime time.Time
	lastUploadTime      time.Time        // when a log object was last uploaded
	problems            map[string]error // current errors, keyed by a description of the failing activity

	// These wake-up channels have capacity 1. A report is the message in which a node tells its
	// peers how far it has archived (peerpb.ArchiveReport). The frontier is the time up to which the
	// writes of all members are archived.
	//
	// spooledCh wakes uploadLoop after a tick. tickCh triggers an early tick when a peer fails, or
	// when a peer's report may advance the frontier. reportCh wakes reportLoop when this node's own
	// report has changed.
	spooledCh, tickCh, reportCh chan struct{}
	uploadNow                   atomic.Bool // makes uploadLoop skip the rest of its interval

	lastBackupRequest causal.HLC // time of the newest full backup request that tick has handled
	// fullBackupReport is this node's full backup progress, which Report sends to peers.
	fullBackupReport atomic.Pointer[peerpb.FullBackupReport]
	fullBackupCh     chan struct{} // wakes fullBackupRunner.run

	metadataUpload metadataUpload // accessed only by uploadLoop
}

func newArchiver(o *Options, conn *archiveConn, u *Uploader, peers *peerReports, restores *restore.Tracker) *Archiver {
	return &Archiver{
		opts: o, conn: conn, uploader: u, peers: peers, restores: restores,
		ledger: newProgressLedger(o.Self, o.Store.ProcessID()), takeoverRequests: make(map[uint64]causal.HLC),
		problems:  map[string]error{problemUnreachable: errArchiveNotContacted},
		spooledCh: make(chan struct{}, 1), tickCh: make(chan struct{}, 1), reportCh: make(chan struct{}, 1),
		packCh: make(chan packJob, 1), fullBackupCh: make(chan struct{}, 1), tickSem: make(chan struct{}, 1),
	}
}

// archiverStateKey is the storage metadata key of the archiving state that survives restarts.
const archiverStateKey = "node/archive"

// Start begins recording changes if backups are enabled. The node must call it at startup, before
// any write that has to be archived.
func (a *Archiver) Start(ctx context.Context) error {
	a.clockAtStart = a.opts.Clock.Latest()
	if snap := a.opts.Metadata.Snapshot(); !snap.Archiving.Enabled {
		a.isNew = !snap.Bootstrapped()
		return nil
	}
	return a.startArchiving(ctx)
}

// startArchiving opens the spool, loads the saved state and starts recording segments.
func (a *Archiver) startArchiving(ctx context.Context) error {
	beforeSnap := a.opts.Clock.Latest()
	snap := a.opts.Metadata.Snapshot()
	s, err := spool.Open(spool.Options{
		FS: a.opts.FS, Dir: a.opts.FS.PathJoin(a.opts.Config.DataDir, "spool"),
		MaxPendingBytes: a.opts.Config.MaxSpoolBytes,
		Retention:       time.Hour, MaxRetainedBytes: a.opts.Config.MaxSpoolBytes / 8, Log: a.opts.Log,
	})
	if err != nil {
		return err
	}
	state, err := a.loadState()
	if err != nil {
		return err
	}
	l := newProgressLedger(a.opts.Self, a.opts.Store.ProcessID())
	from, startLog := archiveStartTime(snap, a.opts.Self), a.opts.Store.BackupChangeLog().Start
	if _, wasMember := snap.Departed[a.opts.Self]; a.isNew && !wasMember && !snap.IsMember(a.opts.Self) {
		// It has stored nothing, and the times before it joins must stay exact.
		from, startLog = max(from, beforeSnap.Boundary()), a.opts.Store.BackupChangeLog().StartNew
	} else if !a.opts.Status.HasStartedServing() && beforeSnap.Time().Sub(a.clockAtStart.Time()) > a.opts.Clock.MaxOffset() {
		// The clock has passed every timestamp that an earlier process can have stored. The node, which serves
		// only after its first segment has ended, need not wait out the maximum clock offset for them.
		startLog = a.opts.Store.BackupChangeLog().StartNew
	}
	l.logStart, l.archivedUntil = from, from
	if state != nil {
		if from = a.resumeFromSavedState(l, state, s); !state.GetComplete() {
			from = a.skipQuietPeriod(from)
		}
		l.savedAbsences = a.loadAbsences()
		l.absences = l.savedAbsences
	} else if from == snap.Archiving.LogStart { // a node that joins later takes the log from its peers
		l.absences.frontier = from
	}
	// Observe fails if the wall clock was set far back. That is harmless: whatever the clock says,
	// the first log segment ends no earlier than the time passed to BackupChangeLog.Start below.
	_ = a.opts.Clock.Observe(from)
	a.opts.Store.BackupChangeLog().SetArchivedUpTo(0, nil) // hold back tombstone GC until the peers' progress is known
	if err := startLog(ctx, from); err != nil {
		return err
	}
	s.SetMaxEndBeforeRestart(from)
	a.mu.Lock()
	a.spool, a.ledger, a.started, a.isNew, a.spooledUntil = s, l, true, false, from
	a.mu.Unlock()
	return a.saveState(false, a.opts.Store.SetMeta)
}

// resumeFromSavedState loads into l the archiving progress that this node saved before it
// restarted. It returns the time from which to resume recording changes, which is normally the end
// of the last spooled segment.
func (a *Archiver) resumeFromSavedState(l *progressLedger, state *peerpb.ArchiveMemory, s *spool.Spool) causal.HLC {
	l.archivedUntil, l.takenOverProcesses = causal.HLC(state.GetArchived()), state.GetCovered()
	from := l.archivedUntil
	for _, f := range s.FilesSince(from) {
		if f.SegmentContinues { // the rest of the segment may never have been written
			continue
		}
		if f.ProcessID == state.GetProcess() || f.ProcessID == archive.OverflowProcessID {
			from = max(from, f.End)
		}
	}
	// Ask peers to archive the previous process's writes even if they are all in the spool, because
	// this disk may be lost before they are uploaded.
	if !state.GetComplete() || from > l.archivedUntil || len(s.DamagedFiles()) > 0 {
		l.endedProcesses[state.GetProcess()] = &endedProcess{node: a.opts.Self, archivedUntil: l.archivedUntil}
	}
	for _, e := range state.GetEnded() {
		l.endedProcesses[e.GetProcess()] = &endedProcess{node: a.opts.Self, archivedUntil: causal.HLC(e.GetArchived())}
	}
	for _, t := range state.GetTold() {
		if len(t.GetNodeId()) == len(ring.NodeID{}) {
			l.members[ring.NodeID(t.GetNodeId())] = &memberProgress{
				processID: t.GetProcess(), archivedUntil: causal.HLC(t.GetArchived()), lastSeen: a.opts.Now(),
			}
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.conn.adoptSavedIdentity(archiveIdentity{string(state.GetArchiveId()), string(state.GetArchiveAddress())})
	for _, process := range l.takenOverProcesses {
		a.takeovers = append(a.takeovers, processTakeover{processID: process})
	}
	return from
}

// archiveStartTime returns the time from which a node must archive its changes: when backups were
// enabled or when the node joined, whichever is later. Other members archived the older data.
func archiveStartTime(snap *metadata.Snapshot, id ring.NodeID) causal.HLC {
	from := snap.Archiving.LogStart
	for _, c := range snap.History {
		if slices.Contains(c.Added, id) {
			from = max(from, causal.HLC(c.InstalledAt).Boundary())
		}
	}
	return from
}

// loadState returns the state that saveState persisted, or nil if there is none.
func (a *Archiver) loadState() (*peerpb.ArchiveMemory, error) {
	b, err := a.opts.Store.Meta(archiverStateKey)
	if err != nil || b == nil {
		return nil, err
	}
	state := new(peerpb.ArchiveMemory)
	return state, proto.Unmarshal(b, state)
}

// saveState encodes the archiving progress of all members, and passes it to the write callback for
// storage. The complete flag means that this server process has stopped writing and has spooled all
// its changes.
func (a *Archiver) saveState(complete bool, write func(string, []byte) error) error {
	a.mu.Lock()
	identity := a.conn.currentIdentity()
	state := &peerpb.ArchiveMemory{
		Process: a.ledger.processID, Complete: complete, Archived: uint64(a.ledger.archivedUntil),
		Covered:   a.ledger.takenOverProcesses,
		ArchiveId: []byte(identity.id), ArchiveAddress: []byte(identity.address),
	}
	for process, e := range a.ledger.endedProcesses {
		if e.node == a.opts.Self {
			state.Ended = append(state.Ended, &peerpb.EndedProcess{Process: process, Archived: uint64(e.archivedUntil)})
		}
	}
	for id, m := range a.ledger.members {
		state.Told = append(state.Told, &peerpb.ArchiveTold{
			NodeId: id[:], Process: m.processID, Archived: uint64(m.archivedUntil),
		})
	}
	a.mu.Unlock()
	b, err := proto.Marshal(state)
	if err != nil {
		return err
	}
	return write(archiverStateKey, b)
}

// saveStateIfDirty saves the archiving state if needsStateSave is set. That happens when this node
// took over a peer process that seemed dead, and the process turns out to be alive. The state on
// disk still records the takeover as complete. After a restart, this node would then wrongly report
// that it has archived all writes that it received from that process.
func (a *Archiver) saveStateIfDirty() error {
	a.mu.Lock()
	unsaved := a.needsStateSave
	a.needsStateSave = false
	a.mu.Unlock()
	if !unsaved {
		return nil
	}
	err := a.saveState(false, a.opts.Store.SetMeta)
	if err != nil {
		a.mu.Lock()
		a.needsStateSave = true
		a.mu.Unlock()
	}
	return err
}

// stopArchiving discards the spool and the saved state after backups have been disabled.
func (a *Archiver) stopArchiving(ctx context.Context) error {
	a.mu.Lock()
	a.started, a.lastUploadTime = false, time.Time{}
	clear(a.problems)
	clear(a.takeoverRequests)
	a.mu.Unlock()
	a.opts.Store.BackupChangeLog().SetArchivedUpTo(storage.NoArchive, nil)
	a.opts.Store.BackupChangeLog().SetUploadedUpTo(storage.NoArchive)
	a.opts.Purger.TriggerPurge()
	return errors.Join(a.opts.Store.BackupChangeLog().Disable(ctx), a.opts.Store.SetMeta(archiverStateKey, nil),
		a.opts.Store.SetMeta(fullBackupRecordsKey, nil), a.opts.Store.SetMeta(absenceMetaKey, nil),
		a.opts.FS.RemoveAll(a.opts.FS.PathJoin(a.opts.Config.DataDir, "spool")))
}

// tickLoop calls tick every second, to write the finished log segment to the on-disk spool.
func (a *Archiver) tickLoop(ctx context.Context) {
	for {
		// Wake just after each second boundary, so that the finished segment is spooled promptly.
		wait := time.Second - time.Duration(a.opts.Clock.WallTime().UnixMilli()%1000)*time.Millisecond
		if !workers.SleepOrWake(ctx, wait+5*time.Millisecond, a.tickCh) {
			return
		}
		a.setProblem("failed to write changes to the archive spool", a.tick(ctx))
		a.setProblem("failed to save the change feed's list of absent nodes", a.saveAbsences())
	}
}

// OnPeerDown signals that a peer has stopped responding, so that this node promptly archives the
// writes that it received from that peer. It does not block.
func (a *Archiver) OnPeerDown() { workers.Notify(a.tickCh) }

// reportLoop sends this node's archiving progress (see Report) to its peers whenever it changes,
// such as after an upload. The peers need the report to advance the archive frontier, the time up
// to which all members' writes are archived.
func (a *Archiver) reportLoop(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-a.reportCh:
			a.opts.Prober.BroadcastBackupProgress(ctx)
		}
	}
}

// tick spools the finished segments and updates the archive frontier. It runs every second, and
// also when a peer fails.
func (a *Archiver) tick(ctx context.Context) error {
	release, err := workers.Acquire(ctx, a.tickSem)
	if err != nil {
		return err
	}
	defer release()
	snap := a.opts.Metadata.Snapshot()
	if err := a.followSetting(ctx, snap); err != nil || !a.started {
		return err
	}
	a.handleBackupRequest(snap.Archiving)
	a.yieldDiskSpace()
	if a.opts.Status.CheckClock(ctx) != nil {
		// Ending a segment advances the HLC, so a fast wall clock would spread a future timestamp
		// to all nodes. The node reports the clock problem elsewhere.
		return nil
	}
	if a.opts.Status.ClockConfirmed() { // otherwise, the node only uploads what it has spooled
		if err := a.opts.Store.BackupChangeLog().MaybeRotate(); err != nil {
			return err
		}
	}
	if err := a.spoolPendingSegments(ctx); err != nil {
		return err
	}
	frontier, urgent := a.updateLedger(snap)
	if urgent {
		a.uploadNow.Store(true)
	}
	workers.Notify(a.spooledCh)
	// After a restart, the frontier can pass the files that the previous process left in the spool.
	a.mu.Lock()
	a.opts.Store.BackupChangeLog().SetUploadedUpTo(a.ledger.archivedUntil)
	a.mu.Unlock()
	a.opts.Store.BackupChangeLog().SetArchivedUpTo(frontier, a.takenOverProcesses())
	return errors.Join(a.releaseSegments(frontier), a.saveStateIfDirty())
}

// followSetting starts or stops archiving if backups have been enabled or disabled. The caller holds tickSem.
func (a *Archiver) followSetting(ctx context.Context, snap *metadata.Snapshot) error {
	switch {
	case snap.Archiving.Enabled && !a.started:
		if err := a.startArchiving(ctx); err != nil {
			return err
		}
		a.opts.Rounds.ExpediteRounds()
	case !snap.Archiving.Enabled && a.started:
		return a.stopArchiving(ctx)
	}
	return nil
}

// updateLedger updates the members' health and archiving progress in a.ledger, and returns the
// archive frontier (the time up to which all members' writes are archived).
//
// If urgent is true, the caller should start an upload at once. That is the case if this node has
// spooled writes on behalf of a server process that has ended, or if uploading a new log header
// would make more writes restorable.
func (a *Archiver) updateLedger(snap *metadata.Snapshot) (frontier causal.HLC, urgent bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	members := snap.DataHolders()
	a.ledger.updateLiveness(members, func(id ring.NodeID) peerHealth {
		return peerHealth{responsive: a.opts.Members.Responsive(id), gossipDead: a.opts.Members.GossipDead(id)}
	}, a.opts.Now(), a.opts.Status.HasStartedServing())
	frontier, _ = a.ledger.frontier(members)
	awaitsUpload := func(c processTakeover) bool {
		return c.until <= a.spooledUntil && !slices.Contains(a.ledger.takenOverProcesses, c.processID)
	}
	healthy := len(a.problems) == 0 || len(a.problems) == 1 && a.problems[problemNoDirectUpload] != nil
	return frontier, healthy && (a.uploadedHeadersAreStale(frontier) || slices.ContainsFunc(a.takeovers, awaitsUpload))
}

// uploadedHeadersAreStale reports whether uploading a log object, even an empty one, would make
// more writes restorable. A restore derives the latest restorable time from the progress recorded
// in the uploaded log headers, which can lag behind the archive frontier. The lag matters only if
// some write is newer than the latest restorable time. The caller holds mu.
func (a *Archiver) uploadedHeadersAreStale(frontier causal.HLC) bool {
	restorable := a.ledger.latestRestorable()
	return frontier > restorable && a.ledger.lastClusterWrite() > restorable
}

// setProblem records err as the current error of a background activity, or clears the error if err
// is nil. problem is the status text that describes the activity's failure. Only the first failure
// and the recovery are logged.
func (a *Archiver) setProblem(problem string, err error) {
	if errors.Is(err, context.Canceled) {
		return
	}
	a.mu.Lock()
	before := a.problems[problem]
	if delete(a.problems, problem); err != nil {
		a.problems[problem] = err
	}
	a.mu.Unlock()
	if (before == nil) != (err == nil) {
		workers.Notify(a.reportCh)
	}
	switch {
	case errors.Is(before, errArchiveNotContacted) && err == nil:
	case err != nil && (before == nil || errors.Is(before, errArchiveNotContacted) &&
		!errors.Is(err, errNotConfigured)):
		a.opts.Log.Warn(problem+"; will retry", "error", err)
	case err == nil && before != nil:
		a.opts.Log.Info("recovered from an earlier archiving problem: "+problem, "error_before", before)
	}
}

// firstProblem returns the alphabetically first of this node's current archiving errors, or "" if
// there is none. The caller holds mu.
func (a *Archiver) firstProblem() string {
	for _, problem := range slices.Sorted(maps.Keys(a.problems)) {
		return problem + ": " + a.problems[problem].Error()
	}
	return ""
}

// Report returns this node's archiving status, which is sent to peers with each ping.
func (a *Archiver) Report() *peerpb.ArchiveReport {
	a.mu.Lock()
	defer a.mu.Unlock()
	r := new(peerpb.ArchiveReport)
	if a.started {
		// A node that is not serving yet has written nothing, so it reports that it was idle up to
		// the current HLC time. Read the HLC before calling HasStartedServing, so that any later
		// write has a later timestamp. The wall clock is not used because it may be wrong.
		if latest := a.opts.Clock.Latest().Boundary(); !a.opts.Status.HasStartedServing() {
			a.ledger.idleUntil = max(a.ledger.idleUntil, latest)
		}
		r = a.ledger.report()
		r.Absences = a.ledger.savedAbsences.append(nil)
		r.WaitingBytes, r.FullBackup = uint64(a.spool.PendingBytes()), a.fullBackupReport.Load()
	}
	r.Problem, r.Restores = a.firstProblem(), a.restores.Reports()
	r.ArchiveId = []byte(a.conn.currentIdentity().idFor(a.opts.Config.ArchiveLocation))
	return r
}

// OnPeerReport records the archiving progress that member id has reported. process identifies the
// member's current server process. r may be nil.
func (a *Archiver) OnPeerReport(id ring.NodeID, process uint64, r *peerpb.ArchiveReport) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if r == nil || process == 0 {
		a.peers.recordContact(id, a.opts.Now())
		return
	}
	a.peers.record(id, r, a.opts.Now())
	if !a.started {
		return
	}
	if a.ledger.applyReport(id, process, r, a.opts.Now()) {
		workers.Notify(a.tickCh)
	}
	if a.ledger.unmarkTakenOver(process) { // it was presumed dead, but has just sent a report
		a.needsStateSave = true
	}
	// While the ledger lists the process as ended, the next tick would start its takeover again from the
	// beginning. The takeover therefore runs on until a later report.
	if a.ledger.endedProcesses[process] == nil {
		a.takeovers = slices.DeleteFunc(a.takeovers, func(c processTakeover) bool { return c.processID == process })
		delete(a.takeoverRequests, process)
	}
	for _, e := range r.GetEnded() {
		if e.GetProcess() == a.ledger.processID {
			continue // the peer was cut off from this node
		}
		if node := a.ledger.nodeForProcess(e.GetProcess()); node.IsZero() || !a.opts.Members.Responsive(node) {
			a.requestTakeover(e.GetProcess(), causal.HLC(e.GetArchived()))
		} else if a.opts.Now().Sub(a.lastPeerRecheckTime) > time.Second {
			// The peer reports that a third member has failed, but that member looks alive to this
			// node. This node therefore does not archive the member's writes, and the archive
			// frontier cannot advance. Exchange reports now, to find out whether the member has
			// just died.
			a.lastPeerRecheckTime = a.opts.Now()
			workers.Notify(a.reportCh)
		}
	}
}

// errArchiveNotContacted is the error reported by a node that has not yet contacted its archive. Do not
// change the text of this error or of problemUnreachable: nodes of all releases look for those
// exact strings in their peers' reports.
var errArchiveNotContacted = errors.New("it has yet to try")

// Drained reports whether all of this node's spooled and discarded changes have been uploaded.
func (a *Archiver) Drained() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.started {
		return true
	}
	// Peers wait for the reports of data holders only. They take over the process of any other node.
	rescan, _ := a.ledger.ownRescans()
	if rescan != nil && slices.Contains(a.opts.Metadata.Snapshot().DataHolders(), a.opts.Self) {
		return false
	}
	isOverflowing := a.spoolOverflowEnd > a.spooledUntil // the spool can be empty meanwhile
	isSpoolEmpty := !slices.ContainsFunc(a.spool.PendingFiles(), func(f spool.File) bool { return f.IsDamaged || f.Bytes > 0 })
	return !isOverflowing && isSpoolEmpty && a.ledger.lastWrite <= a.ledger.archivedUntil
}

// Shutdown spools and uploads the remaining changes when the node stops, so that the next process
// need not recover them from peers. It then closes the connections to the archive.
func (a *Archiver) Shutdown(ctx context.Context) {
	defer a.conn.closeIdle()
	if !a.started {
		return
	}
	a.isStopping = true
	err := a.opts.Store.BackupChangeLog().FinishOpenSegment()
	if err == nil {
		err = a.spoolPendingSegments(ctx)
	}
	if err == nil && len(a.unspooledSegments()) == 0 {
		err = a.uploadDueBatches(ctx, true)
		err = errors.Join(err, a.saveState(true, a.opts.Store.SetMeta))
	}
	if err != nil {
		a.opts.Log.Warn("some changes have not been archived; they will be uploaded when the node restarts",
			"error", err)
	}
}

// unspooledSegments returns the finished segments that have yet to be spooled.
func (a *Archiver) unspooledSegments() []*storage.Segment {
	return slices.DeleteFunc(a.opts.Store.BackupChangeLog().FinishedSegments(),
		func(s *storage.Segment) bool { return s.End <= a.spooledUntil })
}

// currentSpool returns the spool, which is valid only if archiving has started.
func (a *Archiver) currentSpool() (s *spool.Spool, started bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.spool, a.started
}
