// Package topology drives topology changes to completion. For each ring epoch, Manager runs the
// node's range streaming and cleanup, commits a rebalance once that is safe, adds auto-joining
// nodes, replaces dead ones, and retires the node after it has left the ring. It also collects the
// cluster-wide state that operators need to plan, follow and abort a change.
//
// Package planner validates changes and computes the next epoch, package healing decides on automatic
// ones, package consensus commits epochs through Paxos, and package transfer moves the data. See
// docs/internals/topology.md.
package topology

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/hinted"
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/transfer"
	"github.com/starling-db/starling/node/cluster"
	"github.com/starling-db/starling/node/peers"
	"github.com/starling-db/starling/node/topology/consensus"
	"github.com/starling-db/starling/node/topology/healing"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// Archive reports whether a node's changes have reached the backup archive.
type Archive interface {
	// Drained reports whether all of this node's changes have been uploaded.
	Drained() bool
}

// Rebuilder reports on the replicas that a node rebuilds.
type Rebuilder interface {
	// Progress returns nil if the node rebuilds no replica.
	Progress() *pb.RebuildProgress
}

// Options holds the dependencies of a Manager.
type Options struct {
	Self           ring.NodeID
	Store          *storage.Store
	Clock          *causal.Clock
	Metadata       *metadata.Manager
	View           *cluster.View // the known nodes and their liveness
	Status         *cluster.ServingStatus
	Peers          *peers.Peers
	EpochConsensus *consensus.EpochPaxos // commits ring epochs through Paxos
	RangeStreamer  *transfer.Mover       // streams and deletes token ranges
	Archive        Archive               // checked before a departed node shuts down
	Rebuilder      Rebuilder
	Abstainer      consensus.Abstainer
	HintStats      func() hinted.Stats
	ArchiveStats   func() backup.Stats
	HasDataKey     bool // whether this node encrypts its data directory
	// LeaveLoadBalancers moves the clients of a departed node elsewhere, and returns when they are gone.
	LeaveLoadBalancers func(context.Context)
	// DisableAutomation stops this node from committing finished rebalances, adding auto-joining
	// nodes, healing the ring, and shutting down after it has left the ring.
	DisableAutomation bool
	RequestTimeout    time.Duration // time allowed for aborting a rebalance whose task is canceled
	// Stopping is canceled when the node starts to shut down.
	Stopping context.Context
	Logger   *slog.Logger
	AuditLog *slog.Logger
}

// Manager drives a node through topology changes and reports their progress.
type Manager struct {
	opts Options
	wake chan struct{} // signaled when the cluster metadata changes; capacity 1

	shortages shortageCache

	work     workTimers
	observed atomic.Pointer[observation] // written by WatchWaits; nil unless this node is an observer
	// rebalanced is the latest snapshot at which no node had data to stream or to hand off.
	rebalanced atomic.Pointer[metadata.Snapshot]

	timers        atomic.Pointer[healing.Timers] // written by WatchMembers; never nil
	lastPlan      atomic.Pointer[healingPlan]
	refusedJoin   atomic.Pointer[refusedJoin]
	formerWs      formerWs
	knownRemovals knownRemovals
	// encryptingPeers holds the IDs of the peers that have reported a data key.
	encryptingPeers sync.Map
	// These fields belong to heal. nextHeal is a reading of the monotonic clock.
	nextHeal     time.Duration
	lastObstacle string
	nextRaise    time.Time // belongs to raiseReplicas
}

// New returns a Manager that is idle until Run is called.
func New(o Options) *Manager {
	m := &Manager{opts: o, wake: make(chan struct{}, 1)}
	m.timers.Store(new(healing.Timers))
	m.loadFormerWs()
	m.loadKnownRemovals()
	return m
}

// OnMetadataChange must be called when the cluster metadata changes. It does not block.
func (m *Manager) OnMetadataChange() { workers.Notify(m.wake) }

// Run streams and drops ranges as each epoch requires. When the epoch or the bucket quorums change,
// it stops the previous work first, because a range must never be dropped and streamed at the same
// time. It returns nil when ctx is done, and an error, such as ErrDeparted, if the node must stop.
func (m *Manager) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		if err := m.runEpochJobs(ctx, m.opts.Metadata.Snapshot()); err != nil {
			return err
		}
	}
	return nil
}

// runEpochJobs runs streaming, cleanup and ring maintenance for snap until the metadata changes in a
// way that affects them (see awaitChange). It returns an error only if the node must stop because
// it has left the cluster or was marked as lost (see retireIfRemoved).
func (m *Manager) runEpochJobs(ctx context.Context, snap *metadata.Snapshot) (stopErr error) {
	ctx, cancel := context.WithCancel(ctx)
	e, quorums, lost := snap.Epoch, snap.DistinctQuorums(), snap.LostNodes()
	var wg sync.WaitGroup
	if e.Number > 0 { // in epoch 0, every owner already has all of its data
		wg.Go(func() { m.opts.RangeStreamer.StreamRanges(ctx, e, quorums, lost) })
		wg.Go(func() { m.opts.RangeStreamer.CleanUpRanges(ctx, e, quorums, m.mayGiveUpData) })
	}
	switch {
	case m.opts.DisableAutomation:
	case snap.IsMember(m.opts.Self) && !snap.Departed[m.opts.Self].HandedOffOrDead:
		wg.Go(func() { m.maintainRing(ctx, e, quorums) })
	default:
		wg.Go(func() {
			if stopErr = m.retireIfRemoved(ctx, e, quorums); stopErr != nil {
				cancel()
			}
		})
	}
	m.awaitChange(ctx, snap)
	cancel()
	wg.Wait()
	return stopErr
}

// awaitChange blocks until ctx is done or runEpochJobs must restart because snap is outdated. A restart
// is needed when the epoch or the bucket quorums change, when a node is declared dead or its data
// lost, or when this node finishes its handoff after leaving the ring.
func (m *Manager) awaitChange(ctx context.Context, snap *metadata.Snapshot) {
	e, quorums, lost := snap.Epoch, snap.DistinctQuorums(), snap.LostNodes()
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.wake:
		}
		latest := m.opts.Metadata.Snapshot()
		if latest.Epoch.Number != e.Number || latest.Departed[m.opts.Self].HandedOffOrDead != snap.Departed[m.opts.Self].HandedOffOrDead ||
			!slices.Equal(latest.DistinctQuorums(), quorums) || !maps.Equal(latest.LostNodes(), lost) ||
			!maps.Equal(latest.DeclaredDead(e), snap.DeclaredDead(e)) || !maps.Equal(latest.WaivedQuorums(e), snap.WaivedQuorums(e)) {
			return
		}
	}
}
