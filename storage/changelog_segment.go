package storage

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"hash/maphash"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/starling-db/starling/causal"
)

// Continuous backup archives changes in one-second log segments. A boundary is the last hybrid
// clock value before a whole second, and is the same on all nodes. A segment holds the changes
// between two boundaries. Each node takes a database snapshot at a boundary before it stores any
// later timestamp, local or received. All messages carry the sender's clock, so the nodes'
// snapshots are consistent without coordination: if they include a write, they also include the
// writes that causally precede it.
//
// A write holds BackupChangeLog.mu for reading from the time it reads the clock until it is applied.
// Taking a snapshot requires the lock exclusively, so the snapshot includes every write before its
// boundary. Each applied change is recorded in the segment that is open at the time.

const (
	// maxFinishedSegments bounds the finished segments that readers have not yet closed. At the
	// limit, the open segment stays open and grows beyond one second.
	maxFinishedSegments = 30
	// maxSegmentEntries bounds the item changes that all segments together track in memory. Each
	// segmentEntry takes about 130 bytes.
	maxSegmentEntries = 1 << 20
	// maxRetainedRecordBytes limits the total size of the encoded records that segments keep in
	// memory for the archiver (segmentEntry.record). It is enough for a second or two of writes.
	maxRetainedRecordBytes = 32 << 20
	// segmentShards is the number of shards per segment. Sharding reduces lock contention.
	segmentShards = 16
)

// BackupChangeLog records the store's changes in log segments for continuous backup. It holds the open
// segment and the finished ones that readers have not yet closed.
type BackupChangeLog struct {
	engine *engine

	mu sync.RWMutex
	// lastBoundary is the latest one-second boundary (causal.HLC.Boundary) that the log has
	// reached, normally the start of the open segment. A write whose timestamp is past the next
	// boundary must first call rotate to start a new segment. lastBoundary is 0 if segments are
	// disabled.
	lastBoundary atomic.Uint64
	// defaultLeafModTime is the modification time to assume for a Merkle leaf that has none. Leaves
	// store a modification time only while log segments are enabled, so a leaf without one was last
	// written before they were enabled. The value is an upper bound on the time at which segments
	// were enabled, or 0 if they are disabled.
	defaultLeafModTime atomic.Uint64
	// journalStart is the value of journalStartKey, and numJournaled the number of journal records
	// that this process has written.
	journalStart, numJournaled atomic.Uint64
	// latestRemoved is the result of LatestRemoved.
	latestRemoved atomic.Uint64
	// uploadedUpTo is the timestamp last passed to SetUploadedUpTo, or NoArchive.
	uploadedUpTo atomic.Uint64
	// archivedUpTo is the timestamp up to which the backup archive is complete, or NoArchive.
	// exitedProcesses lists the IDs of the processes that exited before archiving all of their
	// changes. See SetArchivedUpTo.
	archivedUpTo    atomic.Uint64
	exitedProcesses atomic.Pointer[[]uint64]
	openSegment     *Segment     // guarded by mu
	finished        []*Segment   // finished segments, oldest first; guarded by mu
	numEntries      atomic.Int64 // item changes that all unclosed segments track in memory
	retainedBytes   atomic.Int64 // total size of the records that entries retain
	maxEntries      int64        // limit on numEntries
	seed            maphash.Seed
}

func newBackupChangeLog(e *engine) *BackupChangeLog {
	sl := &BackupChangeLog{engine: e, seed: e.cache.seed, maxEntries: maxSegmentEntries}
	sl.archivedUpTo.Store(NoArchive)
	sl.uploadedUpTo.Store(NoArchive)
	return sl
}

// Segment holds this node's changes for continuous backup, between the timestamps Start and End.
// The reader must close it.
type Segment struct {
	Start, End causal.HLC

	segmentLog *BackupChangeLog
	snapshot   handle // the database at End; see snapshotOf
	shards     [segmentShards]segmentShard
	// needsScan is set if the segment's entries do not list all of its changes, for example after a
	// restart or above the entry limit. The changes must then be found by scanning item timestamps,
	// which do not show which node process made a change.
	needsScan atomic.Bool
	// readMu is held for reading while the segment is in use, to keep it from being closed.
	readMu sync.RWMutex
	closed bool
}

// segmentShard holds a backup log segment's changes to the items whose keys hash to this shard.
type segmentShard struct {
	mu        sync.Mutex
	entries   []segmentEntry
	keyFilter [64]uint64 // one-hash Bloom filter of the entries' keys
	// chosenBallots maps an item key to the ballot of this process's latest Paxos proposal that a
	// majority accepted. See ResolveProposal.
	chosenBallots map[string]causal.Ballot
	// loggedStates maps the key of a hot linearizable item to its latest state that the log is known to have. Only
	// the open segment needs it. See stateToKeep.
	loggedStates map[string]*causal.State
}

// segmentEntry records a change to an item.
type segmentEntry struct {
	key   []byte
	token uint64 // the key's token
	// processID identifies the node process, local or remote, that made the change (see
	// Store.ProcessID).
	processID uint64
	// extraState, if not nil, is a state that must be archived but may be missing from the
	// snapshot. If an item was written and then removed within the segment, it is the item's last
	// state. It can also be a state passed to RecordState, or a result of stateToKeep.
	extraState *causal.State
	// record is the encoded record that this process wrote, or nil if it must be read from the
	// snapshot.
	record []byte
}

// Start enables log segments. The first segment starts at the given timestamp, and includes every
// item with a later timestamp, regardless of when the item was stored. Start does nothing if
// segments are already enabled.
func (sl *BackupChangeLog) Start(ctx context.Context, from causal.HLC) error {
	return sl.start(ctx, from, true)
}

// StartNew is like Start for a store in which no earlier process has left a timestamp that is ahead of the
// clock. The first segment can then end at the next boundary.
func (sl *BackupChangeLog) StartNew(ctx context.Context, from causal.HLC) error {
	return sl.start(ctx, from, false)
}

func (sl *BackupChangeLog) start(ctx context.Context, from causal.HLC, mayHaveRestarted bool) error {
	clock := sl.engine.clock.Load()
	if clock == nil {
		return ErrNoClock
	}
	addMaxOffset := func(h causal.HLC) causal.HLC {
		return causal.NewHLC(h.Millis()+clock.MaxOffset().Milliseconds(), 0)
	}
	if untimed := uint64(addMaxOffset(clock.Peek())); sl.defaultLeafModTime.CompareAndSwap(0, untimed) {
		err := sl.engine.commitMeta(ctx, true, func(b *batch) error {
			return b.setMeta(defaultLeafModTimeKey, binary.BigEndian.AppendUint64(nil, untimed))
		})
		if err != nil {
			sl.defaultLeafModTime.Store(0)
			return err
		}
	}
	if err := sl.startJournal(ctx, addMaxOffset(clock.Peek())); err != nil {
		return err
	}
	sl.mu.Lock()
	defer sl.mu.Unlock()
	if sl.openSegment == nil {
		sl.openSegment = &Segment{Start: from, segmentLog: sl}
		sl.openSegment.needsScan.Store(true)
		// Before a restart, the node may have stored timestamps that are ahead of the clock. A
		// segment's database snapshot must contain nothing newer than the segment's end, so make
		// the first segment end after those timestamps. Use the HLC, because the wall clock may be
		// wrong.
		newest := clock.Latest()
		if mayHaveRestarted {
			newest = addMaxOffset(newest)
		}
		sl.lastBoundary.Store(uint64(max(from, newest.Boundary(), 1)))
	}
	return nil
}

// ExtendBackTo moves the start of the open segment back to the given timestamp, so that the segment
// includes every item with a later timestamp. Use it to include the changes of earlier segments
// that will not be archived. The extended segment is the first that ends after the returned time.
func (sl *BackupChangeLog) ExtendBackTo(from causal.HLC) (endsAfter causal.HLC) {
	sl.mu.Lock()
	defer sl.mu.Unlock()
	sl.extendOpenSegment(from)
	return causal.HLC(sl.lastBoundary.Load())
}

// DiscardFinishedSegments closes all finished segments. It extends the open segment back over those that
// end after readUntil, so the next segment to finish leaves out none of their period.
func (sl *BackupChangeLog) DiscardFinishedSegments(readUntil causal.HLC) (err error) {
	sl.mu.Lock()
	discarded := slices.Clone(sl.finished)
	for _, segment := range discarded {
		if segment.End > readUntil {
			sl.extendOpenSegment(segment.Start)
		}
	}
	sl.mu.Unlock()
	for _, segment := range discarded {
		err = errors.Join(err, segment.Close())
	}
	return err
}

// extendOpenSegment implements ExtendBackTo. The caller holds mu.
func (sl *BackupChangeLog) extendOpenSegment(from causal.HLC) {
	if sl.openSegment != nil && from < sl.openSegment.Start {
		sl.openSegment.Start = from
		sl.openSegment.needsScan.Store(true)
	}
}

// FinishOpenSegment ends the open segment at the next one-second boundary, even though that
// boundary is in the future. Call it at shutdown, after the last write. It also raises the clock's
// persisted bound (see Store.SetHLCBound), so that the next process issues only timestamps after
// the boundary.
func (sl *BackupChangeLog) FinishOpenSegment() error {
	if err := sl.engine.enterOp(); err != nil {
		return err
	}
	defer sl.engine.ops.exit()
	if sl.lastBoundary.Load() == 0 {
		return nil
	}
	end := causal.NewHLC(sl.engine.clock.Load().Latest().Millis()+1000, 0)
	if err := sl.engine.raiseMonotonic(context.Background(), &sl.engine.hlcBound, uint64(end)); err != nil {
		return err
	}
	sl.rotateWithLimit(end, math.MaxInt) // no later segment could take the open segment's changes
	return nil
}

// Disable durably turns off log segments and change tracking, and closes all segments.
func (sl *BackupChangeLog) Disable(ctx context.Context) error {
	sl.journalStart.Store(0)
	err := sl.engine.commitMeta(ctx, true, func(b *batch) error {
		return errors.Join(b.setMeta(defaultLeafModTimeKey, nil), b.discardJournal())
	})
	if err != nil {
		return err
	}
	sl.defaultLeafModTime.Store(0)
	return sl.closeAll()
}

func (sl *BackupChangeLog) closeAll() error {
	sl.mu.Lock()
	all := sl.finished
	if sl.openSegment != nil {
		all = append(all, sl.openSegment)
	}
	sl.openSegment, sl.finished = nil, nil
	sl.lastBoundary.Store(0)
	sl.mu.Unlock()
	var errs []error
	for _, seg := range all {
		errs = append(errs, seg.close())
	}
	return errors.Join(errs...)
}

// load reads the persisted defaultLeafModTime during Open. It is zero if backup log segments are
// disabled.
func (sl *BackupChangeLog) load() error {
	b, err := sl.engine.readMeta(defaultLeafModTimeKey)
	if err == nil && len(b) == 8 {
		sl.defaultLeafModTime.Store(binary.BigEndian.Uint64(b))
	}
	return err
}

// FinishedSegments returns the segments that no longer accept changes and have not been released
// with [Segment.Close], oldest first.
func (sl *BackupChangeLog) FinishedSegments() []*Segment {
	sl.mu.RLock()
	defer sl.mu.RUnlock()
	return slices.Clone(sl.finished)
}

// MaybeRotate finishes the open segment and starts a new one if the clock has passed a one-second
// boundary. Call it periodically, because an idle store has no writes that would finish the
// segment.
func (sl *BackupChangeLog) MaybeRotate() error {
	if err := sl.engine.enterOp(); err != nil {
		return err
	}
	defer sl.engine.ops.exit()
	if sl.lastBoundary.Load() == 0 {
		return nil
	}
	if now := sl.engine.clock.Load().Peek(); sl.needsRotation(now) {
		sl.rotate(now)
	}
	return nil
}

// needsRotation reports whether h is in a later second than the open segment, which must then be
// finished (see rotate) before h is stored.
func (sl *BackupChangeLog) needsRotation(h causal.HLC) bool {
	lastBoundary := sl.lastBoundary.Load()
	return lastBoundary != 0 && uint64(h.Boundary()) > lastBoundary
}

// rotate finishes the open segment with a snapshot at the last one-second boundary before h, and
// opens the next segment. It also advances the HLC to that boundary, so setting the wall clock back
// cannot add writes to a finished segment.
func (sl *BackupChangeLog) rotate(h causal.HLC) { sl.rotateWithLimit(h, maxFinishedSegments) }

// rotateWithLimit is rotate with the given limit on the number of finished segments.
func (sl *BackupChangeLog) rotateWithLimit(h causal.HLC, maxFinished int) {
	sl.mu.Lock()
	defer sl.mu.Unlock()
	if !sl.needsRotation(h) {
		return
	}
	if sl.openSegment.NeedsScan() {
		// This may be the first segment after a restart, and h may be the timestamp of an old
		// write. Extend the segment to the present, so that it covers the node's whole downtime. A
		// restore from backup needs a segment that spans the downtime to detect writes that were
		// lost in a disk rollback.
		h = max(h, sl.engine.clock.Load().Latest())
	}
	end := h.Boundary()
	sl.lastBoundary.Store(uint64(end))
	// The error can be ignored. Observe fails only if end is too far in the future, and end is
	// normally before the wall clock time or a timestamp that the clock has seen. The exception is
	// the call from FinishOpenSegment at shutdown, after which nothing is written.
	_ = sl.engine.clock.Load().Observe(end)
	if len(sl.finished) >= maxFinished {
		return
	}
	sl.openSegment.End, sl.openSegment.snapshot = end, handle{dbOf(sl.engine).NewSnapshot()}
	sl.finished = append(sl.finished, sl.openSegment)
	next := &Segment{Start: end, segmentLog: sl}
	for i := range next.shards { // expect about as many entries as in the previous segment
		next.shards[i].entries = make([]segmentEntry, 0, len(sl.openSegment.shards[i].entries)*5/4)
		sl.openSegment.shards[i].loggedStates = nil
	}
	sl.openSegment = next
}

// applyInSegment records b's changes in the open backup log segment, and calls apply to write them
// to Pebble. Holding sl.mu keeps the segment from being finished between the two steps.
func (sl *BackupChangeLog) applyInSegment(b *batch, apply func() error) error {
	if len(b.recordChanges) == 0 {
		return apply()
	}
	if !b.segmentLogLocked {
		sl.mu.RLock()
		defer sl.mu.RUnlock()
	}
	if sl.openSegment != nil {
		b.latestChange = max(b.latestChange, sl.openSegment.Start+1) // an old version can arrive late
		for i := range b.recordChanges {
			sl.addEntry(&b.recordChanges[i], b.recordChanges[i].processID == sl.engine.processID)
		}
	}
	return apply()
}

// hasFinishedBetween reports whether the open segment would hold a write at the time newer, but not one at the time older.
// The caller must hold sl.mu. lastBoundary cannot tell, because it is ahead of the clock during the first segment.
func (sl *BackupChangeLog) hasFinishedBetween(older, newer causal.HLC) bool {
	return sl.openSegment != nil && older <= sl.openSegment.Start && sl.openSegment.Start < newer
}

// openSegmentStart returns the start of the open segment, or the maximum if segments are disabled.
func (sl *BackupChangeLog) openSegmentStart() causal.HLC {
	sl.mu.RLock()
	defer sl.mu.RUnlock()
	if sl.openSegment == nil {
		return causal.MaxHLC
	}
	return sl.openSegment.Start
}

// addEntry records the change ch in the open backup log segment. If this process made the change
// (own is true), it will soon archive the record, so the entry keeps the record in memory.
func (sl *BackupChangeLog) addEntry(ch *recordChange, own bool) {
	if ch.processID == 0 && ch.removedState == nil {
		return
	}
	if ch.removedState != nil {
		storeMax(&sl.latestRemoved, uint64(storedAtUpperBound(*ch.removedState)))
	}
	needsScan := sl.openSegment.needsScan.Load()
	hash := maphash.Bytes(sl.seed, ch.dbKey)
	sh := &sl.openSegment.shards[hash%segmentShards]
	word, bit := &sh.keyFilter[hash/segmentShards%uint64(len(sh.keyFilter))], uint64(1)<<(hash>>58)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	switch {
	case ch.removedState != nil && (*word&bit != 0 || needsScan && ch.removedState.MaxHLC() > sl.openSegment.Start):
	case ch.removedState != nil || needsScan:
		return
	}
	n := segmentEntry{
		key: ch.dbKey, token: binary.BigEndian.Uint64(ch.dbKey[9:]), processID: ch.processID,
		extraState: ch.removedState,
	}
	if ch.eviction != nil {
		n.extraState = sh.stateToKeep(ch.dbKey, ch.eviction, *word&bit == 0)
	}
	*word |= bit
	if own && !ch.skipCache && !needsScan && sl.retainedBytes.Load() < maxRetainedRecordBytes {
		n.record = ch.record
		sl.retainedBytes.Add(int64(len(n.record)))
	}
	sh.entries = append(sh.entries, n)
	if sl.numEntries.Add(1) > sl.maxEntries {
		sl.openSegment.needsScan.Store(true)
	}
}

// RecordState adds an item's state to the open backup log segment, whether or not the state is
// stored locally. Use it for a state that this process wrote and that other nodes may hold.
func (sl *BackupChangeLog) RecordState(k Key, state causal.State) {
	if sl.engine.enterOp() != nil {
		return // the process is exiting, so other nodes will archive its writes
	}
	defer sl.engine.ops.exit()
	sl.rotateForProposal(state)
	sl.mu.RLock()
	defer sl.mu.RUnlock()
	if sl.openSegment == nil {
		return
	}
	storeMax(&sl.latestRemoved, uint64(storedAtUpperBound(state)))
	key := AppendKey(nil, k)
	sh := sl.openSegment.shardFor(key)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	sh.entries = append(sh.entries, segmentEntry{key: key, token: k.Token, processID: sl.engine.processID,
		extraState: &state})
	if sl.numEntries.Add(1) > sl.maxEntries {
		sl.openSegment.needsScan.Store(true)
	}
}

// NeedsScan reports whether the segment lacks a complete list of its changes. ForEachItem then
// scans for every item newer than Start, and cannot filter by process.
func (l *Segment) NeedsScan() bool { return l.needsScan.Load() }

// HasNoChangesBy reports whether the segment certainly contains no change by the node processes
// that match selects by ID (see Store.ProcessID).
func (l *Segment) HasNoChangesBy(match func(process uint64) bool) bool {
	if l.needsScan.Load() {
		return false
	}
	l.readMu.RLock()
	defer l.readMu.RUnlock()
	for i := range l.shards {
		if slices.ContainsFunc(l.shards[i].entries, func(n segmentEntry) bool { return match(n.processID) }) {
			return false
		}
	}
	return true
}

// Close releases the segment's snapshot and entries. It is idempotent.
func (l *Segment) Close() error {
	c := l.segmentLog
	c.mu.Lock()
	at := slices.Index(c.finished, l)
	if at >= 0 {
		c.finished = slices.Delete(slices.Clone(c.finished), at, at+1)
	}
	c.mu.Unlock()
	if at < 0 {
		return nil
	}
	return errors.Join(l.close(), c.trimJournal(l.End))
}

func (l *Segment) close() error {
	l.readMu.Lock()
	defer l.readMu.Unlock()
	l.closed = true
	l.releaseRecords()
	for i := range l.shards {
		l.segmentLog.numEntries.Add(-int64(len(l.shards[i].entries)))
		l.shards[i].entries, l.shards[i].chosenBallots = nil, nil
	}
	if snapshotOf(l) == nil { // the segment was still open
		return nil
	}
	return snapshotOf(l).Close()
}

// releaseRecords frees the records that the entries retain. The caller must hold readMu.
func (l *Segment) releaseRecords() {
	var bytes int
	for i := range l.shards {
		for j := range l.shards[i].entries {
			n := &l.shards[i].entries[j]
			bytes += len(n.record)
			n.record = nil
		}
	}
	l.segmentLog.retainedBytes.Add(-int64(bytes))
}

// errSegmentClosed is returned by reads of a closed segment.
var errSegmentClosed = errors.New("storage: the log segment is closed")

// ForEachItem calls emit, in Merkle leaf order, for each item changed by a process that satisfies
// match, or by an unknown process. emit receives the item's key (see AppendRangeKey) and the
// encoded state as of the end of the segment, which is durable. An item that was removed and
// recreated may be emitted more than once; the caller must merge those states.
func (l *Segment) ForEachItem(
	ctx context.Context, match func(process uint64) bool, emit func(bucket uint64, key, state []byte) error,
) error {
	err := l.forEachItem(ctx, match, emit)
	if err == nil { // free the retained records; later readers use the snapshot
		l.readMu.Lock()
		l.releaseRecords()
		l.readMu.Unlock()
	}
	return err
}

func (l *Segment) forEachItem(
	ctx context.Context, match func(process uint64) bool, emit func(bucket uint64, key, state []byte) error,
) error {
	if err := l.segmentLog.engine.enterOp(); err != nil {
		return err
	}
	defer l.segmentLog.engine.ops.exit()
	l.readMu.RLock()
	defer l.readMu.RUnlock()
	if l.closed {
		return errSegmentClosed
	}
	if err := l.segmentLog.engine.syncAll(ctx); err != nil {
		return err
	}
	entries := l.sortedEntries()
	if l.needsScan.Load() {
		return l.emitByScan(ctx, entries, emit)
	}
	for len(entries) > 0 {
		n := 1
		for n < len(entries) && bytes.Equal(entries[n].key, entries[0].key) {
			n++
		}
		if slices.ContainsFunc(entries[:n], func(n *segmentEntry) bool { return match(n.processID) }) {
			if err := errors.Join(ctx.Err(), l.emitWithCommitRecord(entries[:n], emit)); err != nil {
				return err
			}
		}
		entries = entries[n:]
	}
	return nil
}

// emitItem passes the states of one item to emit, given all of the item's entries in the segment.
// It first emits the item's record, from the last entry if that has a copy and from the database
// snapshot otherwise. It then emits the states that the snapshot may lack
// (segmentEntry.extraState). It reads the snapshot with a point lookup, because an iterator is six
// times slower for scattered keys.
func (l *Segment) emitItem(entries []*segmentEntry, emit func(uint64, []byte, []byte) error) error {
	key := entries[0].key
	if last := entries[len(entries)-1]; last.record != nil {
		return errors.Join(l.segmentLog.emitRecord(key, last.record, emit), emitExtraStates(entries, emit))
	}
	if l.segmentLog.engine.usableFilters() == noFilters {
		return errors.Join(l.emitWithoutFilters(key, emit), emitExtraStates(entries, emit))
	}
	value, closer, err := snapshotOf(l).Get(key)
	l.segmentLog.engine.reads.countLookup(key, value)
	switch {
	case errors.Is(err, pebble.ErrNotFound):
	case err != nil:
		return l.segmentLog.engine.readError(key, err)
	case len(value) == 0: // Pebble returns an empty value if it cannot read the blob file
		return l.segmentLog.engine.readError(key, cmp.Or(closer.Close(), errEmptyValue))
	default:
		if err := errors.Join(l.segmentLog.emitRecord(key, value, emit), closer.Close()); err != nil {
			return err
		}
	}
	return emitExtraStates(entries, emit)
}

// emitWithoutFilters emits the snapshot's record under key, if there is one, and loads no Bloom filter.
func (l *Segment) emitWithoutFilters(key []byte, emit func(uint64, []byte, []byte) error) error {
	end := append(key[:len(key):len(key)], 0)
	return forEachRecordIn(context.Background(), l.segmentLog.engine, snapshotOf(l), key, end, false,
		func(_, value []byte) (bool, error) { return false, l.segmentLog.emitRecord(key, value, emit) })
}

// emitExtraStates emits the item states that are held in the entries themselves, because the
// segment's database snapshot may lack them. An example is the last state of a removed item.
func emitExtraStates(entries []*segmentEntry, emit func(uint64, []byte, []byte) error) error {
	for _, n := range entries {
		if n.extraState != nil {
			if err := emitState(n.key, causal.AppendState(nil, *n.extraState), emit); err != nil {
				return err
			}
		}
	}
	return nil
}

// emitRecord emits the state in an encoded record. It skips a corrupt record and queues it for
// quarantine, after which it is repaired from the other owners.
func (sl *BackupChangeLog) emitRecord(key, value []byte, emit func(uint64, []byte, []byte) error) error {
	var format byte
	if len(value) > 0 { // an unreadable blob file yields an empty value
		format = value[0]
	}
	b, err := verifyHeader(key, value, format)
	if err == nil && len(b) >= 16 {
		_, b, err = decodeTargets(b[16:])
	}
	if err != nil {
		sl.engine.logger.Error("corrupt item in a log segment", "key", slices.Clone(key), "error", err)
		sl.engine.corruptKeys.add(key)
		return nil
	}
	return emitState(key, b, emit)
}

// emitState emits an encoded state without its marks. The histories already hold the marked IDs that a restore
// needs, and archives stay readable by every release.
func emitState(key, state []byte, emit func(uint64, []byte, []byte) error) error {
	unmarked := causal.TrimMarks(state)
	if len(unmarked) < len(state) && len(unmarked) == (causal.State{}).Size() {
		return nil // the item has only marks
	}
	return emit(binary.BigEndian.Uint64(key[1:]), key[9:], unmarked)
}

// sortedEntries returns the entries sorted by token and key. The entries of one item stay in
// insertion order.
func (l *Segment) sortedEntries() []*segmentEntry {
	type place struct {
		token     uint64
		shard, at int32
	}
	var refs []place
	for i := range l.shards {
		refs = slices.Grow(refs, len(l.shards[i].entries))
		for j := range l.shards[i].entries {
			refs = append(refs, place{l.shards[i].entries[j].token, int32(i), int32(j)})
		}
	}
	find := func(p place) *segmentEntry { return &l.shards[p.shard].entries[p.at] }
	slices.SortFunc(refs, func(a, b place) int {
		if a.token != b.token {
			return cmp.Compare(a.token, b.token)
		}
		return cmp.Or(bytes.Compare(find(a).key, find(b).key), cmp.Compare(a.at, b.at))
	})
	all := make([]*segmentEntry, len(refs))
	for i, p := range refs {
		all[i] = find(p)
	}
	return all
}

// nextTimestamp returns a timestamp for a new version, as requestTimestamp does, and ensures that
// it falls within the open backup log segment. The caller must hold sl.mu for reading. If the
// timestamp is in a later second, nextTimestamp briefly releases the lock to start the next
// segment, and retries.
func (sl *BackupChangeLog) nextTimestamp(clock *causal.Clock, after causal.HLC, id causal.RequestID) (causal.HLC, error) {
	for {
		h, err := requestTimestamp(clock, after, id)
		if err != nil || !sl.needsRotation(h) {
			return h, err
		}
		sl.mu.RUnlock()
		sl.rotate(h)
		sl.mu.RLock()
	}
}
