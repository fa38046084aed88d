package node

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"math/rand/v2"
	"time"

	"github.com/starling-db/starling/antientropy/gc"
	"github.com/starling-db/starling/antientropy/repair"
	"github.com/starling-db/starling/antientropy/rollback"
	"github.com/starling-db/starling/antientropy/scrub"
	"github.com/starling-db/starling/antientropy/watermark"
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/limit/budget"
	"github.com/starling-db/starling/internal/transfer"
	"github.com/starling-db/starling/node/handoff"
	"github.com/starling-db/starling/node/topology"
	"github.com/starling-db/starling/ring"
)

// prepareMaintenance creates the parts of background maintenance that do not depend on the cluster
// metadata.
func (n *Node) prepareMaintenance() {
	n.backgroundBudget = budget.New(budget.Settings{
		RepairRate: int64(n.cfg.RepairRate), HintsRate: int64(n.cfg.HintRate),
		StreamRate: int64(n.cfg.TransferRate), ScrubRate: int64(n.cfg.ScrubRate), MaxSlowdown: n.cfg.RepairMaxSlowdown,
		StreamFloor:    int64(n.cfg.TransferFloor()),
		InRepairWindow: func(t time.Time) bool { return n.cfg.RepairWindow.Contains(t.Local()) }, Now: n.opts.Now,
	})
	n.jitterRand = rand.New(readerRandSource{n.opts.Rand})
	n.watermarkGuard = watermark.NewGuard(n.stoppingCtx, n.id, n.store, n.clock)
	n.bucketReaper = gc.NewBucketReaper(gc.ReaperOptions{
		Store: n.store, Clock: n.clock, RequestTimeout: n.cfg.RequestTimeout, Logger: n.log,
	})
}

// openRollbackDetector creates the watermark table and the disk rollback detector, which must exist
// before the first peer connection.
func (n *Node) openRollbackDetector(startClockBound causal.HLC) (err error) {
	n.watermarks = watermark.NewTable(watermark.Options{
		Self: n.id, Store: n.store, Clock: n.clock, Metadata: n.metadataManager, Guard: n.watermarkGuard,
		OnStale:  func() error { return n.backup.Feed.RecordDiskRollback() }, // n.backup is created later
		Stopping: n.stoppingCtx,
		Logger:   n.log,
	})
	n.rollbackDetector, err = rollback.Open(rollback.Options{
		Self: n.id, Store: n.store, Clock: n.clock, Metadata: n.metadataManager,
		Members: n.view, Watermarks: n.watermarks,
		Listener: rollbackListener{n}, Ready: n.status.Ready(), Stopping: n.stoppingCtx, Background: &n.backgroundWG,
		Logger: n.log,
	}, startClockBound)
	return err
}

// rollbackListener notifies the Paxos and backup components that this node's disk was rolled back
// to an older state. It looks them up in the Node on each call, because both are created after the
// rollback detector. Both exist by the first call, because rollbacks are handled only after the
// node has started running.
type rollbackListener struct{ n *Node }

func (l rollbackListener) OnRollback() error {
	return errors.Join(l.n.paxosRollbackGuard.OnRollback(), l.n.backup.Feed.RecordDiskRollback())
}

// openAntiEntropy creates the components that run anti-entropy sessions, periodic repairs
// (watermark rounds), replica rebuilds and tombstone GC.
func (n *Node) openAntiEntropy() {
	n.tombstonePurger = gc.NewPurger(gc.PurgerOptions{
		Store: n.store, Metadata: n.metadataManager, Clock: n.clock, ClockGuard: n.clockGuard,
		ClockCorroborated: n.status.ClockCorroborated, Alive: n.view.Alive, RepairInterval: n.cfg.RepairInterval,
		NearQuota:      func() map[uint64]bool { return n.bucketSizes.NearlyFull() },
		HasQuota:       func(bucket uint64) bool { return n.bucketSizes.IsMeasured(bucket) },
		RequestTimeout: n.cfg.RequestTimeout,
		Logger:         n.log,
	})
	n.lateWrites = handoff.NewLateWriteLog(n.view, n.peers, n.store, n.clock)
	n.repairSessions = repair.NewSessions(repair.Options{
		Self: n.id, Store: n.store, Clock: n.clock, ClockBound: n.clockGuard, Metadata: n.metadataManager,
		FailureDetector: n.failureDetector, ClockConfirmed: n.status.ClockConfirmed,
		Members: n.view, Peers: n.peers, Watermarks: n.watermarks, RollbackDetector: n.rollbackDetector,
		Purger: n.tombstonePurger, Handovers: n.rangeStreamer, Streams: n.rangeStreamer, RepairLog: n.lateWrites,
		Hints: handoff.NewHintCounter(n.view, n.peers, n.store.HintStore(),
			func() bool { return n.replicas.IsReceiving() }), // n.replicas is created later
		Budget: n.backgroundBudget, Interval: n.cfg.RepairInterval, RequestTimeout: n.cfg.RequestTimeout,
		Stopping: n.stoppingCtx, Rand: n.jitterRand, Metrics: n.metrics, Logger: n.log,
	})
	n.watermarkRounds, n.rebuilder = repair.NewRounds(n.repairSessions), repair.NewRebuilder(n.repairSessions)
}

// openRangeStreamer creates the component that streams ranges to their new owners during a
// rebalance.
func (n *Node) openRangeStreamer() {
	n.rangeStreamer = transfer.NewMover(transfer.MoverOptions{
		Self: n.id, Store: n.store, Clock: n.clock, Metadata: n.metadataManager, Members: n.view, Peers: n.peers,
		Watermarks: n.watermarks, Budget: n.backgroundBudget, RequestTimeout: n.cfg.RequestTimeout, Rand: n.jitterRand,
		Logger: n.log,
		AwaitsRestoredItems: func(group int, token ring.Token) bool { // n.backup is created later
			return n.backup.Restorer.AwaitsRestoredItems(group, token)
		},
	})
	n.store.Disk().DeferRepairsOf(n.rangeStreamer)
}

func (n *Node) openScrubber() {
	n.scrubber = scrub.New(scrub.Options{
		Self: n.id, Store: n.store, Clock: n.clock, Metadata: n.metadataManager, Members: n.view, Replicas: n.replicas,
		Budget: n.backgroundBudget, Interval: n.cfg.ScrubInterval, Disabled: n.cfg.ScrubRate == 0,
		RequestTimeout: n.cfg.RequestTimeout, Logger: n.log,
	})
}

func (n *Node) openTopology() {
	n.topology = topology.New(topology.Options{
		Self: n.id, Store: n.store, Clock: n.clock, Metadata: n.metadataManager, View: n.view, Peers: n.peers,
		EpochConsensus: n.epochConsensus, RangeStreamer: n.rangeStreamer, Archive: n.backup.Archiver,
		Rebuilder: n.rebuilder, HintStats: n.hintReplayer.Stats, ArchiveStats: n.backup.Monitor.Stats,
		DisableAutomation: n.opts.ManualMoves, Status: n.status, AuditLog: n.audit.Logger, Abstainer: n.paxosRollbackGuard,
		RequestTimeout: n.cfg.RequestTimeout, Stopping: n.stoppingCtx, Logger: n.log, HasDataKey: n.dataKeyFingerprint != "",
		LeaveLoadBalancers: func(ctx context.Context) {
			n.leaveLoadBalancers(ctx, departureDelayFactor*n.cfg.APIShutdownDelay)
		},
	})
}

// readerRandSource adapts an io.Reader to rand.Source. It is safe for concurrent use if the reader is.
type readerRandSource struct{ io.Reader }

func (s readerRandSource) Uint64() uint64 {
	var b [8]byte
	if _, err := io.ReadFull(s, b[:]); err != nil {
		return rand.Uint64()
	}
	return binary.BigEndian.Uint64(b[:])
}
