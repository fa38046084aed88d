// Package replag bounds the replication lag: the age of the oldest acknowledged write that the loss
// of a datacenter could destroy. docs/internals/replication-lag.md explains why the bound holds.
package replag

import (
	"context"
	"iter"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/antientropy/repair"
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/protocol/delivery"
	"github.com/starling-db/starling/node/cluster"
	"github.com/starling-db/starling/node/peers"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

const pollInterval = time.Second

// Options holds the dependencies of a Monitor.
type Options struct {
	Store  *storage.Store
	Clock  *causal.Clock
	View   *cluster.View
	Status *cluster.ServingStatus
	Peers  *peers.Peers
	Rounds *repair.Rounds
	Writes *delivery.Tracker
	Log    *slog.Logger
}

// Monitor exchanges delivery reports with the other nodes. It is safe for concurrent use.
type Monitor struct {
	*sender
	opts      Options
	collector *collector
	latest    atomic.Pointer[pollResult]

	ringChange ringChange // used only by Run's goroutine
}

// pollResult is the immutable outcome of a poll.
type pollResult struct {
	local   completeness
	reason  string                                 // why local does not advance, or ""
	reports map[ring.NodeID]*peerpb.DeliveryReport // of the peers that answered
}

// New returns a Monitor that starts from the stored bounds. The node must not have contacted a peer.
func New(o Options) *Monitor {
	m := &Monitor{sender: newSender(o), opts: o}
	m.collector = newCollector(o.View, m.ask)
	stored, err := loadCompleteness(o.Store)
	if err != nil {
		o.Log.Warn("failed to read the stored replication lag; using the low watermarks instead", "error", err)
	}
	m.latest.Store(&pollResult{local: stored})
	if m.ringChange, err = loadRingChange(o.Store); err != nil {
		o.Log.Warn("failed to read the time of the last ring change; using the current time instead", "error", err)
	}
	return m
}

// Run polls the other nodes until ctx is done. It is idle while the ring has one datacenter.
func (m *Monitor) Run(ctx context.Context) {
	defer m.collector.requests.Wait()
	for workers.Sleep(ctx, pollInterval) {
		if snap := m.opts.View.Snapshot(); hasSeveralDatacenters(snap) {
			m.poll(ctx, snap)
		}
	}
}

func hasSeveralDatacenters(snap *metadata.Snapshot) bool {
	return snap.Bootstrapped() && len(snap.Epoch.Base.Datacenters()) > 1
}

// Report returns the answer to a node's poll, or nil if the ring has one datacenter.
func (m *Monitor) Report(to ring.NodeID) *peerpb.DeliveryReport {
	delivered := m.deliveredBefore(to) // precedes the gap, which a write records before it settles
	snap := m.opts.View.Snapshot()
	if !hasSeveralDatacenters(snap) {
		return nil
	}
	latest := m.latest.Load()
	return &peerpb.DeliveryReport{
		Epoch: snap.Epoch.Number, Gap: uint64(m.latestGap(snap)),
		WallMs: m.opts.Clock.WallTime().UnixMilli(), PendingMs: time.Since(delivered).Milliseconds() + 1,
		CompleteBeforeMs: latest.local.at(snap.Epoch), Reason: latest.reason, BucketsHash: bucketsHash(snap),
		GroupsPastRingChange: latest.local.groupsPast(snap.Epoch),
	}
}

func (m *Monitor) ask(ctx context.Context, id ring.NodeID) (*peerpb.DeliveryReport, error) {
	request := &peerpb.PeerRequest{Body: &peerpb.PeerRequest_ListHints{ListHints: &peerpb.ListHints{Delivery: true}}}
	reply, err := m.opts.Peers.Call(ctx, id, request)
	return reply.GetListHints().GetDelivery(), err
}

// poll collects a report from each node and advances the local bounds.
func (m *Monitor) poll(ctx context.Context, snap *metadata.Snapshot) {
	view := m.opts.View
	result := &pollResult{reports: make(map[ring.NodeID]*peerpb.DeliveryReport)}
	others := slices.DeleteFunc(slices.Clone(snap.DataHolders()), func(id ring.NodeID) bool { return id == view.Self() })
	answers, silent := m.collector.collect(ctx, others)
	for _, a := range answers {
		if !a.hasFailedSince {
			result.reports[a.id] = a.report
		}
	}
	// The node's own report comes last, so that it shows any loss of what the peers have delivered.
	own := answer{name: view.Name(view.Self()), asked: time.Now(), report: m.Report(view.Self())}
	own.received = time.Now()
	answers = append(answers, own)
	m.dateRingChange(own.report)
	result.local, result.reason = m.advance(snap,
		combine(snap.Epoch, answers, silent), combineReachable(snap.Epoch, answers, others))
	if view.Epoch().Number != snap.Epoch.Number {
		return // the answers may come from the members of another ring
	}
	if encoded := result.local.encode(); !slices.Equal(encoded, m.latest.Load().local.encode()) {
		// This fsync also covers the writes that this node acknowledged without one.
		if err := m.opts.Store.SetMeta(recordName, encoded); err != nil {
			result.local = completeness{}
			result.reason = "failed to store the bound: " + err.Error()
		}
	}
	m.latest.Store(result)
}

// advance returns the new local bounds, and the reason if any of them is held back.
func (m *Monitor) advance(snap *metadata.Snapshot, c coverage, reachable partialCoverage) (completeness, string) {
	next := completeness{epoch: snap.Epoch.Number, beforeMs: make([]int64, snap.Epoch.Columns()+1)}
	next.provenBefore = make([]time.Time, len(next.beforeMs))
	previous := m.latest.Load().local.at(snap.Epoch)
	reason := c.reason
	quarantined, err := m.opts.Store.Quarantine().List(nil, 1)
	damaged := err != nil || len(quarantined) > 0
	repairing := false
	for _, group := range snap.Groups() {
		lowest, rebuilding := m.lowestWatermark(snap.Epoch, group)
		isPastRingChange := m.ringChange.isPassedBy(snap.Epoch, lowest)
		if isPastRingChange {
			next.groupsPastRingChange = append(next.groupsPastRingChange, uint32(group))
		}
		forReads := c
		if m.canIgnore(reachable.silent, snap.Epoch, group, isPastRingChange) {
			forReads = reachable.coverage
		}
		if lowest < forReads.gap && forReads.reason == "" { // only a gap holds the bound back
			m.scheduleRounds(snap.Epoch, group, forReads.gap)
		}
		if damaged || rebuilding {
			repairing = true
			continue
		}
		bound := max(groupBound(previous, group), watermarkBound(lowest, m.opts.Clock.WallTime(), m.opts.Clock.MaxOffset()))
		next.provenBefore[group] = m.provenBefore(snap.Epoch.Number, group)
		if lowest >= forReads.gap && !forReads.bucketsDiffer && forReads.before.After(next.provenBefore[group]) {
			next.provenBefore[group] = forReads.before
		}
		if lowest >= c.gap {
			bound = max(bound, c.beforeMs)
		} else if reason == "" {
			reason = "waiting for a watermark round"
		}
		next.beforeMs[group] = bound
	}
	m.setRepairing(repairing)
	return next, reason
}

// replicas yields the partitions that this node owns in a group, with their watermarks.
func (m *Monitor) replicas(e *ring.Epoch, group int) iter.Seq2[int, storage.Watermarks] {
	return func(yield func(int, storage.Watermarks) bool) {
		for p := range e.Partitions() {
			if !slices.Contains(e.Owners(p, group), m.opts.View.Self()) {
				continue
			}
			first, _ := e.PartitionRange(p)
			if !yield(p, m.opts.Store.WatermarksFor(group, uint64(first))) {
				return
			}
		}
	}
}

// lowestWatermark returns the lowest low watermark of this node's replicas in a group, or endOfTime if it has none.
func (m *Monitor) lowestWatermark(e *ring.Epoch, group int) (lowest causal.HLC, rebuilding bool) {
	lowest = endOfTime
	for _, w := range m.replicas(e, group) {
		lowest = min(lowest, w.LowWatermark)
		rebuilding = rebuilding || w.Rebuilding
	}
	return lowest, rebuilding
}

// scheduleRounds schedules early watermark rounds for the replicas of a group that have not passed a gap.
func (m *Monitor) scheduleRounds(e *ring.Epoch, group int, gap causal.HLC) {
	for p, w := range m.replicas(e, group) {
		if w.LowWatermark < gap {
			m.opts.Rounds.ScheduleEarly(group, p)
		}
	}
}
