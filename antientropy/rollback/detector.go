// Package rollback detects that a node's data directory was reverted to an earlier state, for
// example from a disk image, and has therefore lost acknowledged writes.
//
// Members record two values about each other that normally only grow: the clock bound (the
// persisted upper limit on a node's timestamps) and the write-ahead log position. After a restart,
// a node compares the values on its disk with the values that peers recorded before the restart. If
// the disk has a lower value, the disk was rolled back. Detector then durably excludes all local
// replicas from quorums until they are rebuilt.
package rollback

import (
	"context"
	"errors"
	"log/slog"
	"sync"

	"github.com/starling-db/starling/antientropy"
	"github.com/starling-db/starling/antientropy/watermark"
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/base/retrylog"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// Listener is notified of a disk rollback.
type Listener interface {
	// OnRollback durably invalidates any state outside the replicas that depends on the lost
	// writes, such as Paxos promises. The Detector calls OnRollback and then marks the replicas as
	// rebuilding. If either step fails, OnRollback is called again on the next attempt.
	OnRollback() error
}

// Members describes the other nodes.
type Members interface {
	Name(ring.NodeID) string
	Alive(ring.NodeID) bool
}

// WatermarkFetcher queries the replica watermarks of peers.
type WatermarkFetcher interface {
	// FetchSharedWatermarks asks a peer for its watermarks of the partitions that both nodes own.
	// It returns the raw reply and the decoded watermarks.
	FetchSharedWatermarks(ctx context.Context, id ring.NodeID) (*peerpb.ReadClaimsReply, []storage.Watermarks, error)
}

// Options holds the dependencies of a Detector.
type Options struct {
	Self       ring.NodeID
	Store      *storage.Store
	Clock      *causal.Clock
	Metadata   *metadata.Manager // provides the cluster metadata
	Members    Members
	Watermarks *watermark.Table
	Listener   Listener // notified when a disk rollback is detected
	// Ready is closed when the node starts serving.
	Ready <-chan struct{}
	// Stopping is canceled when the node starts to shut down.
	Stopping context.Context
	// Background tracks the goroutines that the node waits for at shutdown.
	Background *sync.WaitGroup
	Logger     *slog.Logger
}

// Detector detects a rollback of this node's disk. Peers record this node's write-ahead log
// position and clock bound (the persisted upper limit on its timestamps). The Detector compares
// those records with the local disk, and keeps the same records about each peer. It is safe for
// concurrent use.
type Detector struct {
	opts            Options
	startClockBound causal.HLC // the upper limit on this node's timestamps that was on disk at startup

	// peerClockBounds and peerLogPositions hold the clock bounds and write-ahead log positions that
	// peers reported.
	peerClockBounds  *peerPositions
	peerLogPositions *logPositions
	// rollbackSem serializes HandleRollback. It is held until that method's writes are durable.
	rollbackSem chan struct{}

	mu sync.Mutex
	// rollbackEvidence is the evidence of a disk rollback. Its clockBound and walPosition are the
	// highest values that peers recorded for this node. A value is stored only if it exceeds the
	// value on disk at startup, so both are zero if no rollback was detected. handledEvidence is
	// the value of rollbackEvidence that HandleRollback last processed.
	rollbackEvidence, handledEvidence nodePosition
	// rebuildDue is set if rollbackEvidence reveals writes that were lost after an earlier rebuild began.
	rebuildDue bool
	// checkedPeers holds the members whose record of the log position this process has checked.
	checkedPeers map[ring.NodeID]bool
	// ownershipKnown is set once the node knows which partitions it owns. From then on, a detected
	// rollback is handled immediately.
	ownershipKnown bool
}

// Open loads the saved clock bounds and log positions of peers and returns a Detector.
// startClockBound is the clock bound that the store had when it was opened. The stored membership
// must already be loaded.
func Open(o Options, startClockBound causal.HLC) (*Detector, error) {
	d := &Detector{
		opts: o, startClockBound: startClockBound, peerClockBounds: newPeerClockBounds(),
		peerLogPositions: newLogPositions(),
		rollbackSem:      make(chan struct{}, 1),
		checkedPeers:     make(map[ring.NodeID]bool),
	}
	if err := d.loadPeerPositions(); err != nil {
		return nil, err
	}
	d.initLogPositions()
	return d, nil
}

// nodePosition measures how far a node's disk has progressed. Only a disk rollback lowers it.
type nodePosition struct {
	// clockBound is the persisted upper limit on the node's timestamps.
	clockBound causal.HLC
	// walPosition is the node's write-ahead log position.
	walPosition uint64
}

// RecordClockBound records a member's clock bound, the persisted upper limit on its timestamps.
// process is the member's process ID, which changes on every restart. The result is the highest
// bound that the member reported before its last restart.
func (d *Detector) RecordClockBound(id ring.NodeID, process, bound uint64) causal.HLC {
	if process == 0 || !d.opts.Metadata.Snapshot().IsMember(id) {
		return 0
	}
	return causal.HLC(d.peerClockBounds.record(id, process, bound, d.isMember).maxBeforeRestart)
}

// RecordLogPosition records the write-ahead log position that a member reported.
func (d *Detector) RecordLogPosition(id ring.NodeID, process, position uint64) {
	d.peerLogPositions.record(id, process, position, d.isMember)
}

// PeerLogPosition returns this node's record of the write-ahead log positions that a member has
// reported.
func (d *Detector) PeerLogPosition(id ring.NodeID) *peerpb.RememberedLog {
	return d.peerLogPositions.lastKnownPeerWALPosition(id)
}

// OnClockReport is called when a member reports the clock bound (the persisted timestamp limit)
// that it recorded for this node. If the report reveals a disk rollback, OnClockReport starts
// HandleRollback in the background.
func (d *Detector) OnClockReport(reported causal.HLC) {
	select {
	case <-d.opts.Ready: // before the node is ready, CheckWithPeers does this check
		if d.CheckClockRollback(reported) {
			d.opts.Background.Go(d.HandleRollback)
		}
	default:
	}
}

// CheckClockRollback reports whether there is a disk rollback that has not been handled yet. If so,
// the caller must call HandleRollback. The argument is this node's clock bound (its persisted
// timestamp limit) as a member recorded it before this node restarted.
func (d *Detector) CheckClockRollback(reported causal.HLC) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if reported <= d.startClockBound || reported <= d.handledEvidence.clockBound {
		return false
	}
	if err := d.opts.Clock.Observe(reported); err != nil {
		retrylog.Warn(d.opts.Logger, "ignoring an implausible timestamp that a peer claims to have received from this node",
			"remembered", reported, "error", err)
		return false
	}
	d.rollbackEvidence.clockBound = max(d.rollbackEvidence.clockBound, reported)
	return true
}

// CheckLogRollback checks r, a peer's record of this node's write-ahead log position, for evidence
// of a disk rollback. The record arrives in the connection handshake, and the connection carries no
// other traffic until CheckLogRollback returns.
//
// After a rollback, CheckLogRollback blocks until the local replicas are durably excluded from
// quorums. If the node does not yet know which partitions it owns, CheckWithPeers excludes them
// later instead.
func (d *Detector) CheckLogRollback(id ring.NodeID, process uint64, r *peerpb.RememberedLog) {
	if _, known := d.peerLogPositions.get(id); process == 0 || !known && !d.isMember(id) {
		return // the peer is not a member, or has not identified its process
	}
	// The transport admits a process only if no other process of that node answers.
	d.peerLogPositions.reinstate(id, process)
	d.peerClockBounds.reinstate(id, process)
	d.peerLogPositions.record(id, process, 0, d.isMember)
	lostPosition := d.peerLogPositions.confirmOrDetectRollback(id, r, d.opts.Store.ProcessID(),
		d.opts.Store.LogPosition().AtOpen())
	ownershipKnown := d.recordLostPosition(id, lostPosition)
	if lostPosition == 0 {
		if max(r.GetEarlier(), r.GetAcknowledged()) > 0 {
			d.opts.Store.ActorAllocator().AllowDurableActors()
		}
		d.saveConfirmations()
		return
	}
	if ownershipKnown {
		d.HandleRollback()
	}
}

// recordLostPosition adds a peer's report to the evidence. position is 0 if the peer knows of no loss.
//
// A peer's first report describes the time before this process started, which one rebuild covers. The
// report can rise only if a copy of this node has since acknowledged writes in its place.
func (d *Detector) recordLostPosition(peer ring.NodeID, position uint64) (ownershipKnown bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if position > d.rollbackEvidence.walPosition {
		d.rollbackEvidence.walPosition = position
		d.rebuildDue = d.rebuildDue || d.checkedPeers[peer]
	}
	d.checkedPeers[peer] = true
	return d.ownershipKnown
}

// HandleRollback does nothing unless peers have reported a disk rollback. On the first report since
// startup, and whenever a copy has served in this node's place, it marks all local replicas as
// rebuilding. It then durably advances the clock bound and log position to the reported values, so
// that the next startup does not detect the same rollback.
func (d *Detector) HandleRollback() {
	d.rollbackSem <- struct{}{} // no timeout is needed: the semaphore's holder waits only for disk I/O
	defer func() { <-d.rollbackSem }()
	d.mu.Lock()
	reported, handled, rebuildDue := d.rollbackEvidence, d.handledEvidence, d.rebuildDue
	d.mu.Unlock()
	if reported == handled {
		return
	}
	var err error
	if handled == (nodePosition{}) || rebuildDue {
		d.opts.Logger.Error(
			"disk rollback detected: the data directory is older than the state that peers last saw; rebuilding all replicas from other nodes",
			"clock_on_disk", d.startClockBound, "clock_remembered", reported.clockBound,
			"log_on_disk", d.opts.Store.LogPosition().AtOpen(), "log_remembered", reported.walPosition)
		err = errors.Join(d.opts.Store.ActorAllocator().RetireDurableActors(), d.markAllRebuilding())
	}
	if err == nil {
		err = errors.Join(d.opts.Store.SetHLCBound(context.Background(), reported.clockBound),
			d.opts.Store.LogPosition().AdvanceTo(reported.walPosition))
	}
	if err != nil { // HandleRollback runs again when a peer next reports the rollback
		d.opts.Logger.Error("failed to mark this node's replicas as needing a rebuild", "error", err)
		return
	}
	d.opts.Clock.RaiseBound(reported.clockBound)
	d.mu.Lock()
	d.handledEvidence = reported
	d.rebuildDue = d.rebuildDue && d.rollbackEvidence.walPosition > reported.walPosition
	d.mu.Unlock()
	d.peerLogPositions.confirmAll()
	d.saveConfirmations()
	d.opts.Watermarks.WakeRebuild()
}

// markAllRebuilding durably excludes all local replicas from quorums until they are rebuilt.
func (d *Detector) markAllRebuilding() error {
	if err := d.opts.Listener.OnRollback(); err != nil {
		return err
	}
	// Repeat if the epoch changes meanwhile. The new epoch may have created a replication group,
	// and that group may have copied watermarks that were not yet marked as rebuilding.
	for {
		epoch := d.epochNumber()
		err := d.opts.Watermarks.Update(d.opts.Stopping, d.opts.Watermarks.LocalPartitions(),
			func(_ antientropy.GroupPartition, c *storage.Watermarks) { watermark.SetRebuilding(c, 0) })
		if err != nil || d.epochNumber() == epoch {
			return err
		}
	}
}

// epochNumber returns the current epoch's number, or 0 before bootstrap.
func (d *Detector) epochNumber() uint64 {
	if e := d.opts.Metadata.Epoch(); e != nil {
		return e.Number
	}
	return 0
}

// saveConfirmations durably records which peers have confirmed that this node's write-ahead log was
// not rolled back. It logs a failure instead of returning it.
func (d *Detector) saveConfirmations() {
	if err := d.peerLogPositions.saveConfirmations(d.opts.Store); err != nil {
		d.opts.Logger.Warn(
			"failed to record which peers have confirmed this node's log position; this node may have to rebuild all its replicas when it restarts",
			"error", err)
	}
}

// CheckWithPeers queries all live members for evidence of a disk rollback. Call it before serving.
// A member that is unreachable now can still reveal a rollback later. That member's pings carry its
// record of how far this node's disk had progressed. Its anti-entropy messages carry its tombstone
// GC thresholds.
func (d *Detector) CheckWithPeers(ctx context.Context, peers WatermarkFetcher) {
	d.mu.Lock()
	d.ownershipKnown = true
	d.mu.Unlock()
	d.HandleRollback()    // handle any rollback that a connection handshake has already revealed
	var wg sync.WaitGroup // one goroutine per member
	for _, m := range d.opts.Metadata.Snapshot().Members() {
		if m.ID != d.opts.Self && d.opts.Members.Alive(m.ID) {
			wg.Go(func() { d.checkWithPeer(ctx, peers, m.ID) })
		}
	}
	wg.Wait()
}

// checkWithPeer asks one member for evidence that this node's disk was rolled back, and starts a
// rebuild of the local replicas that may have lost data.
func (d *Detector) checkWithPeer(ctx context.Context, peers WatermarkFetcher, id ring.NodeID) {
	reply, watermarks, err := peers.FetchSharedWatermarks(ctx, id)
	if err != nil {
		d.opts.Logger.Debug("failed to query a member while checking whether this node's disk was rolled back",
			"node", d.opts.Members.Name(id), "error", err)
		return
	}
	if d.CheckClockRollback(causal.HLC(reply.GetRemembered())) {
		d.HandleRollback()
	}
	// Adopt the peer's closed timestamp (Attested), the time up to which it rejects new writes. A
	// disk rollback may have lowered this node's own closed timestamp. All participants of a
	// watermark round close the same timestamp, so the peer's value restores the promises that this
	// node made in rounds with that peer.
	if closed := causal.HLC(reply.GetAttested()); closed > d.opts.Store.WatermarkStore().ClosedTimestamp() &&
		d.opts.Clock.Observe(closed) == nil {
		if err := d.opts.Store.WatermarkStore().CloseTimestamp(ctx, closed); err != nil {
			d.opts.Logger.Warn("failed to save the closed timestamp reported by a peer", "error", err)
		}
	}
	for _, c := range watermarks {
		part := antientropy.GroupPartition{Group: c.Group, Partition: c.Partition}
		if local := d.opts.Watermarks.Get(part); !local.Rebuilding && !c.Rebuilding &&
			c.GCThreshold > local.LowWatermark {
			d.opts.Watermarks.OnStaleReplica(part, c.GCThreshold)
		}
	}
}

// Detected reports whether a peer has revealed a rollback of this node's disk since startup.
func (d *Detector) Detected() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.rollbackEvidence != nodePosition{}
}
