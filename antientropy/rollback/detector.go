// Package rollback detects that a node's data directory was reverted to an earlier state, for
// example from a disk image, and has therefore lost acknowledged writes.
//
// Members record each other's clock bounds (the persisted upper bound of a hybrid logical clock)
// and write-ahead log positions. A node that starts below a position that a peer recorded for one
// of its earlier processes was rolled back. Detector then durably excludes all local replicas from
// quorums until they are rebuilt.
package rollback

import (
	"context"
	"errors"
	"log/slog"
	"sync"

	"github.com/starling-db/starling/antientropy"
	"github.com/starling-db/starling/antientropy/watermark"
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/metadata"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// Listener is notified of a disk rollback.
type Listener interface {
	// OnRollback durably invalidates the other state that depends on the lost writes, such as Paxos
	// promises. It is called before the replicas are marked as rebuilding, and again if either
	// step fails.
	OnRollback() error
}

// Members describes the other nodes.
type Members interface {
	Name(ring.NodeID) string
	Alive(ring.NodeID) bool
}

// WatermarkFetcher queries the replica watermarks of peers.
type WatermarkFetcher interface {
	// FetchSharedWatermarks returns a peer's reply and its watermarks for the partitions that it
	// shares with this node.
	FetchSharedWatermarks(ctx context.Context, id ring.NodeID) (*pb.ReadClaimsReply, []storage.Watermarks, error)
}

// Options holds the dependencies of a Detector.
type Options struct {
	Self       ring.NodeID
	Store      *storage.Store
	Clock      *causal.Clock
	State      *metadata.Manager
	Members    Members
	Watermarks *watermark.Table
	Listener   Listener
	// Ready is closed when the node starts serving. Stopping is canceled when it starts to shut
	// down.
	Ready    <-chan struct{}
	Stopping context.Context
	// Background tracks the goroutines that the node waits for at shutdown.
	Background *sync.WaitGroup
	Logger     *slog.Logger
}

// Detector detects a rollback of this node's disk. It records the clock bounds and write-ahead log
// positions of peers, and checks their records of this node's values against the local disk. It is
// safe for concurrent use.
type Detector struct {
	opts            Options
	startClockBound causal.HLC // persisted clock bound at startup

	// peerClockBounds and peerLogPositions hold the clock bounds and write-ahead log positions that
	// peers reported.
	peerClockBounds  *peerPositions
	peerLogPositions *logPositions
	// rollbackSem serializes HandleRollback. It is held until that method's writes are durable.
	rollbackSem chan struct{}

	mu sync.Mutex
	// reportedPosition holds the highest clock bound and log position that peers have recorded for
	// this node, if they are ahead of the disk at startup. handledPosition is the value of
	// reportedPosition that HandleRollback last processed.
	reportedPosition, handledPosition nodePosition
	// ownershipKnown is set once the node knows which partitions it owns. From then on, a detected
	// rollback is handled immediately.
	ownershipKnown bool
}

// Open loads the saved clock bounds and log positions of peers and returns a Detector.
// startClockBound is the clock bound that the store had when it was opened. The stored membership
// must already be loaded.
func Open(o Options, startClockBound causal.HLC) (*Detector, error) {
	d := &Detector{
		opts: o, startClockBound: startClockBound, peerClockBounds: newClockPositions(),
		peerLogPositions: newLogPositions(),
		rollbackSem:      make(chan struct{}, 1),
	}
	if err := d.loadPeerPositions(); err != nil {
		return nil, err
	}
	d.initLogPositions()
	return d, nil
}

// nodePosition is a node's clock bound and write-ahead log position.
type nodePosition struct {
	clock causal.HLC
	log   uint64
}

// RecordClockBound records a member's clock bound and returns the highest bound reported by that
// member before its last restart.
func (d *Detector) RecordClockBound(id ring.NodeID, process, bound uint64) causal.HLC {
	if process == 0 || !d.opts.State.Snapshot().IsMember(id) {
		return 0
	}
	return causal.HLC(d.peerClockBounds.record(id, process, bound, d.isMember).maxPrevious)
}

// RecordLogPosition records the write-ahead log position that a member reported.
func (d *Detector) RecordLogPosition(id ring.NodeID, process, position uint64) {
	d.peerLogPositions.record(id, process, position, d.isMember)
}

// PeerLogPosition returns the log position recorded for a member.
func (d *Detector) PeerLogPosition(id ring.NodeID) *pb.RememberedLog {
	return d.peerLogPositions.recordedPosition(id)
}

// OnClockReport checks a member's record of this node's clock bound, and handles any disk rollback
// that it reveals in the background.
func (d *Detector) OnClockReport(reported causal.HLC) {
	select {
	case <-d.opts.Ready: // before the node is ready, CheckWithPeers does this check
		if d.CheckClockRollback(reported) {
			d.opts.Background.Go(d.HandleRollback)
		}
	default:
	}
}

// CheckClockRollback reports whether a member's record of this node's clock bound reveals an
// unhandled disk rollback. If so, the caller must call HandleRollback.
func (d *Detector) CheckClockRollback(reported causal.HLC) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if reported <= d.startClockBound || reported <= d.handledPosition.clock {
		return false
	}
	if err := d.opts.Clock.Observe(reported); err != nil {
		d.opts.Logger.Warn("ignoring an implausible timestamp that a peer claims to have received from this node",
			"remembered", reported, "error", err)
		return false
	}
	d.reportedPosition.clock = max(d.reportedPosition.clock, reported)
	return true
}

// CheckLogRollback checks a peer's record of this node's write-ahead log position, received in the
// connection handshake. If it reveals a disk rollback and the node knows which partitions it owns,
// CheckLogRollback blocks until the local replicas are durably excluded from quorums. The
// connection carries no other traffic until CheckLogRollback returns.
func (d *Detector) CheckLogRollback(id ring.NodeID, process uint64, r *pb.RememberedLog) {
	if _, known := d.peerLogPositions.get(id); process == 0 || !known && !d.isMember(id) {
		return // older releases do not report log positions
	}
	d.peerLogPositions.record(id, process, 0, d.isMember)
	lostPosition := d.peerLogPositions.confirmOrDetectRollback(id, r, d.opts.Store.ProcessID(),
		d.opts.Store.LogPosition().AtOpen())
	if lostPosition == 0 {
		if max(r.GetEarlier(), r.GetAcknowledged()) > 0 {
			d.opts.Store.ActorAllocator().AllowDurableActors()
		}
		d.saveConfirmations()
		return
	}
	d.mu.Lock()
	d.reportedPosition.log = max(d.reportedPosition.log, lostPosition)
	ownershipKnown := d.ownershipKnown
	d.mu.Unlock()
	if ownershipKnown {
		d.HandleRollback()
	}
}

// HandleRollback marks all local replicas as rebuilding, at most once per process, if peers have
// reported a disk rollback. It then durably advances the clock bound and log position to the
// reported values, so that the next startup does not detect the same rollback.
func (d *Detector) HandleRollback() {
	d.rollbackSem <- struct{}{} // the holder blocks only on disk I/O
	defer func() { <-d.rollbackSem }()
	d.mu.Lock()
	reported, handled := d.reportedPosition, d.handledPosition
	d.mu.Unlock()
	if reported == handled {
		return
	}
	var err error
	if handled == (nodePosition{}) {
		d.opts.Logger.Error(
			"disk rollback detected: the data directory is older than the state that peers last saw; rebuilding all replicas from other nodes",
			"clock_on_disk", d.startClockBound, "clock_remembered", reported.clock,
			"log_on_disk", d.opts.Store.LogPosition().AtOpen(), "log_remembered", reported.log)
		err = errors.Join(d.opts.Store.ActorAllocator().RetireDurableActors(), d.markAllRebuilding())
	}
	if err == nil {
		err = errors.Join(d.opts.Store.SetHLCBound(reported.clock), d.opts.Store.LogPosition().AdvanceTo(reported.log))
	}
	if err != nil { // the next report of the rollback retries
		d.opts.Logger.Error("failed to mark this node's replicas as needing a rebuild", "error", err)
		return
	}
	d.opts.Clock.RaiseBound(reported.clock)
	d.mu.Lock()
	d.handledPosition = reported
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
	// Repeat if the epoch changes, because the new epoch may have created a replication group that
	// copied the watermarks before they were marked.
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
	if e := d.opts.State.Epoch(); e != nil {
		return e.Number
	}
	return 0
}

func (d *Detector) saveConfirmations() {
	if err := d.peerLogPositions.saveConfirmations(d.opts.Store); err != nil {
		d.opts.Logger.Warn(
			"failed to record which peers have confirmed this node's log position; this node may have to rebuild all its replicas when it restarts",
			"error", err)
	}
}

// CheckWithPeers queries all live members for evidence of a disk rollback. Call it before
// serving. Evidence from unreachable members arrives later: recorded positions through pings, and
// GC thresholds through anti-entropy.
func (d *Detector) CheckWithPeers(ctx context.Context, peers WatermarkFetcher) {
	d.mu.Lock()
	d.ownershipKnown = true
	d.mu.Unlock()
	d.HandleRollback()    // handle reports that arrived in earlier Hello messages
	var wg sync.WaitGroup // one goroutine per member
	for _, m := range d.opts.State.Snapshot().Members() {
		if m.ID != d.opts.Self && d.opts.Members.Alive(m.ID) {
			wg.Go(func() { d.checkWithPeer(ctx, peers, m.ID) })
		}
	}
	wg.Wait()
}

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
	// Adopt the peer's closed timestamp, up to which it has promised to reject new writes. It
	// covers every watermark round that the peer took part in.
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
			d.opts.Watermarks.OnStale(part, c.GCThreshold)
		}
	}
}

// Detected reports whether a peer has recorded a later clock bound or log position for this node
// than its disk had at startup, which indicates a disk rollback.
func (d *Detector) Detected() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.reportedPosition != nodePosition{}
}
