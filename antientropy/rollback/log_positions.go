package rollback

import (
	"context"
	"slices"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// logPositions tracks the write-ahead log positions of peers. It also tracks which peers have
// confirmed this node's log position at startup.
//
// On connecting, a peer reports the last position that it recorded for this node. If this node's
// log ended before that position at startup, the disk was rolled back. Otherwise the report
// confirms the startup position.
type logPositions struct {
	*peerPositions
	// versionAtLastConfirmation lets saveConfirmations skip needless writes. Whenever a peer
	// confirms this node's startup position, the change counter peerPositions.version is copied
	// here. Once that version is on disk, all confirmations are durable.
	versionAtLastConfirmation uint64
}

func newLogPositions() *logPositions {
	return &logPositions{peerPositions: newPeerPositions("node/logs", numClockBoundFields+1)}
}

// markAllUnconfirmed records that startPosition, this node's write-ahead log position at startup,
// has yet to be checked against each member's record of this node. If that check is still pending
// from an earlier startup, the member's entry keeps the earlier position. markAllUnconfirmed also
// discards the entries of former members.
func (l *logPositions) markAllUnconfirmed(startPosition uint64, members []ring.NodeID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	previous := l.byNode
	l.byNode = make(map[ring.NodeID]peerPosition, len(members))
	for _, id := range members {
		pos := previous[id]
		if pos.unconfirmedStartPosition == 0 {
			pos.unconfirmedStartPosition = startPosition
		}
		l.byNode[id] = pos
	}
	l.markChangedLocked()
}

// lastKnownPeerWALPosition returns this node's record of a member's log position. The connection handshake
// sends the record back to that member.
func (l *logPositions) lastKnownPeerWALPosition(peer ring.NodeID) *peerpb.RememberedLog {
	pos, _ := l.get(peer)
	return &peerpb.RememberedLog{
		Process: pos.processID, Acknowledged: pos.maxSinceRestart, Earlier: pos.maxBeforeRestart,
	}
}

// confirmOrDetectRollback checks r, a member's record of this node's log position. It considers
// only positions recorded before this process started. If such a position is later than
// startPosition, the disk was rolled back, and the result is the recorded position. Otherwise the
// member is marked as confirmed, and the result is 0.
//
// startPosition is this node's log position at startup, and process is its current process ID. The
// member may also have an unconfirmed position from an earlier startup of this node. Writes made
// since then have advanced the log and could hide a rollback, so the check uses the lower of the
// two startup positions.
func (l *logPositions) confirmOrDetectRollback(
	id ring.NodeID, r *peerpb.RememberedLog, process, startPosition uint64,
) uint64 {
	recorded := r.GetEarlier()
	if r.GetProcess() != process {
		recorded = max(recorded, r.GetAcknowledged())
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	pos := l.byNode[id]
	if pos.unconfirmedStartPosition > 0 {
		startPosition = min(startPosition, pos.unconfirmedStartPosition)
	}
	if recorded > startPosition {
		return recorded
	}
	if pos.unconfirmedStartPosition > 0 {
		pos.unconfirmedStartPosition = 0
		l.byNode[id] = pos
		l.markChangedLocked()
		l.versionAtLastConfirmation = l.version
	}
	return 0
}

// confirmAll treats every member as having confirmed this node's log position at startup. It is
// called after a rollback has been handled, so that other members' records do not cause the same
// rollback to be detected again.
func (l *logPositions) confirmAll() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for id, pos := range l.byNode {
		pos.unconfirmedStartPosition = 0
		l.byNode[id] = pos
	}
	l.markChangedLocked()
	l.versionAtLastConfirmation = l.version
}

// saveConfirmations durably records which members have confirmed that this node's log was not
// rolled back at startup. It does nothing if all confirmations are already on disk.
//
// The save must finish before this node reports a new log position to the member. Suppose that this
// node starts at position 100, a member records 150, and this node restarts without having saved
// the confirmation. It would compare 150 with the still unconfirmed 100, and detect a false
// rollback.
func (l *logPositions) saveConfirmations(s *storage.Store) error {
	l.mu.Lock()
	confirmed := l.versionAtLastConfirmation
	l.mu.Unlock()
	if l.durableVersion.Load() >= confirmed {
		return nil
	}
	_, err := l.save(s, true)
	return err
}

// initLogPositions records that this node's write-ahead log position at startup has yet to be
// checked for a rollback with each other member.
func (d *Detector) initLogPositions() {
	var members []ring.NodeID
	if snap := d.opts.Metadata.Snapshot(); snap.Bootstrapped() {
		for _, pos := range snap.Members() {
			if pos.ID != d.opts.Self {
				members = append(members, pos.ID)
			}
		}
	}
	if len(members) == 0 {
		// Reusing actors (writer IDs) from before the restart is safe without a rollback check,
		// because there is no other node that could hold a write that this disk has lost.
		d.opts.Store.ActorAllocator().AllowDurableActors()
	}
	d.peerLogPositions.markAllUnconfirmed(d.opts.Store.LogPosition().AtOpen(), members)
}

func (d *Detector) isMember(id ring.NodeID) bool { return d.opts.Metadata.Snapshot().IsMember(id) }

const (
	// logSaveInterval is the minimum time between two saves of the log positions. These saves do
	// not fsync; they become durable with the next fsync of an item write.
	logSaveInterval = 10 * time.Millisecond
	// logSyncDelay is the maximum time that saved positions stay unsynced before an explicit fsync.
	// A longer delay would save fsyncs, but would lengthen the period in which a power loss erases a peer's
	// latest position, and with it the evidence of a rollback.
	logSyncDelay = 50 * time.Millisecond
)

// unsyncedSave is a save of the log positions that is not known to be durable.
type unsyncedSave struct {
	written uint64    // the count of storage.Store.MetaSyncProgress that covers the save
	syncDue time.Time // when the save needs an fsync of its own
}

// RunLogPositionSaver persists log positions. It syncs only if no other write has made a save durable
// within logSyncDelay, so it adds no fsyncs to a steady load. It runs until ctx is done.
func (d *Detector) RunLogPositionSaver(ctx context.Context) {
	l := d.peerLogPositions
	save := d.newSaveFunc(l.peerPositions)
	defer save(true)
	var unsynced []unsyncedSave // oldest first; limited by logSyncDelay and logSaveInterval
	for {
		var syncDue <-chan time.Time
		if len(unsynced) > 0 {
			syncDue = time.After(time.Until(unsynced[0].syncDue))
		}
		changed := false
		select {
		case <-ctx.Done():
			return
		case <-l.changedCh:
			changed = true
		case <-syncDue:
		}
		_, durable := d.opts.Store.MetaSyncProgress()
		unsynced = slices.DeleteFunc(unsynced, func(s unsyncedSave) bool { return s.written <= durable })
		if len(unsynced) > 0 && !time.Now().Before(unsynced[0].syncDue) {
			save(true) // includes any change
			unsynced = unsynced[:0]
		} else if changed {
			bytes := save(false)
			written, _ := d.opts.Store.MetaSyncProgress()
			unsynced = append(unsynced, unsyncedSave{written: written, syncDue: time.Now().Add(logSyncDelay)})
			// Pause in proportion to the record size, so that a large cluster does not flood the
			// write-ahead log.
			workers.Sleep(ctx, max(logSaveInterval, time.Duration(bytes)*time.Microsecond))
		}
	}
}
