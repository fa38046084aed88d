// Package heartbeat implements the ping between nodes. A ping feeds the failure detector, and both
// the request and the reply carry state that must spread quickly: readiness, clock readings, a hash
// of the users and permissions, backup progress and evidence of a disk rollback.
package heartbeat

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/membership"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/transport"
	"github.com/starling-db/starling/node/clockguard"
	"github.com/starling-db/starling/node/cluster"
	"github.com/starling-db/starling/node/peers"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// firstRetryPause is the initial pause between the probes of AwaitPeersReady.
const firstRetryPause = 50 * time.Millisecond

// BackupProgress supplies this node's backup progress for pings, and receives the progress of
// peers.
type BackupProgress interface {
	Report() *peerpb.ArchiveReport
	// OnPeerReport records a peer's backup progress. process is a random ID that changes each time
	// the peer restarts.
	OnPeerReport(from ring.NodeID, process uint64, report *peerpb.ArchiveReport)
}

// AccessList supplies the fingerprint (hash) of this node's users and permissions for pings, and
// receives the fingerprints of peers.
type AccessList interface {
	Fingerprint() uint64
	RecordFingerprint(from ring.NodeID, fingerprint uint64)
}

// RollbackDetector detects that a node's disk was rolled back to an older state. Each node stores
// an upper bound for its timestamps on disk (see clockguard.Guard) and sends that bound in pings.
// The bound only grows, so a node that restarts with a lower one has been rolled back.
type RollbackDetector interface {
	// RecordClockBound records a peer's bound. process is a random ID that changes each time the
	// peer restarts. The result is the highest bound that the peer reported before its last
	// restart.
	RecordClockBound(from ring.NodeID, process, bound uint64) causal.HLC
	// OnClockReport receives the bound that a peer remembers for this node.
	OnClockReport(remembered causal.HLC)
}

// UserDemand supplies this node's load from users with rate quotas for pings, and receives that of peers.
type UserDemand interface {
	Demand() []*peerpb.UserDemand
	RecordDemand(from ring.NodeID, demand []*peerpb.UserDemand)
}

// Options holds the dependencies of a Prober.
type Options struct {
	Store    *storage.Store
	Clock    *causal.Clock
	Skew     *clockguard.SkewTracker
	View     *cluster.View
	Status   *cluster.ServingStatus
	Detector *membership.Detector
	Pool     *transport.Pool
	Peers    *peers.Peers
	Log      *slog.Logger
	Now      func() time.Time
}

// Prober sends and answers pings. It is safe for concurrent use.
type Prober struct {
	store    *storage.Store
	clock    *causal.Clock
	skew     *clockguard.SkewTracker
	view     *cluster.View
	status   *cluster.ServingStatus
	detector *membership.Detector
	pool     *transport.Pool
	peers    *peers.Peers
	log      *slog.Logger
	now      func() time.Time
	links    linkTable
	// lastPingFrom maps a ring.NodeID to the monotonic time at which its latest ping arrived.
	lastPingFrom sync.Map

	diskMu         sync.Mutex
	numDiskReports uint64

	// The subsystems whose state travels on pings. SetPiggybackSources sets them.
	backupProgress BackupProgress
	access         AccessList
	rollback       RollbackDetector
	demand         UserDemand
}

// New returns a Prober. The caller must call SetPiggybackSources before the node contacts a peer.
func New(o Options) *Prober {
	p := &Prober{
		store: o.Store, clock: o.Clock, skew: o.Skew, view: o.View, status: o.Status, detector: o.Detector,
		pool: o.Pool, peers: o.Peers, log: o.Log, now: o.Now,
	}
	o.Detector.Subscribe(p.links.onStateChange)
	return p
}

// SetPiggybackSources registers the subsystems whose state is piggybacked on pings. They cannot be
// passed to New, because they use the Prober to announce changes.
func (p *Prober) SetPiggybackSources(
	archive BackupProgress, access AccessList, rollback RollbackDetector, demand UserDemand,
) {
	p.backupProgress, p.access, p.rollback, p.demand = archive, access, rollback, demand
}

// HandlePing records the state in a peer's ping and returns the state of this node.
func (p *Prober) HandlePing(from ring.NodeID, ping *peerpb.Ping) *peerpb.PingReply {
	if p.view.Snapshot().IsMember(from) {
		p.lastPingFrom.Store(from, p.view.MonotonicNow())
	}
	if ping.GetProcess() != 0 { // a ping without a process ID only tests the connection
		p.access.RecordFingerprint(from, ping.GetAccess())
		p.view.RecordProcess(from, ping.GetProcess(), ping.GetAfterCleanShutdown())
		p.view.RecordDiskReport(from, diskReportOf(ping))
		p.demand.RecordDemand(from, ping.GetDemand())
	}
	p.backupProgress.OnPeerReport(from, ping.GetProcess(), ping.GetArchive())
	disk := p.diskReport()
	return &peerpb.PingReply{
		WallMs: p.clock.WallTime().UnixMilli(), Ready: p.status.NotServingPeersReason() == "",
		HlcBound: uint64(p.store.HLCBound()), Process: p.store.ProcessID(), AfterCleanShutdown: p.store.AfterCleanShutdown(),
		Remembered: uint64(p.rollback.RecordClockBound(from, ping.GetProcess(), ping.GetHlcBound())),
		Archive:    p.backupProgress.Report(), Access: p.access.Fingerprint(),
		DiskStalled:  p.store.Stalls().Duration() > 0,
		DiskFull:     disk.Full,
		DiskReport:   disk.Number,
		ClockSuspect: p.skew.Suspect(),
		Demand:       p.demand.Demand(),
	}
}

// PingedBy reports whether a member's pings arrive. A node pings the members that it considers alive, over
// the connection that also carries its requests.
func (p *Prober) PingedBy(id ring.NodeID) bool {
	const maxAge = minFailures * (pingInterval + probeTimeout)
	last, found := p.lastPingFrom.Load(id)
	return found && p.view.MonotonicNow()-last.(time.Duration) <= maxAge
}

// diskReport returns the next report on the local disk.
func (p *Prober) diskReport() cluster.DiskReport {
	p.diskMu.Lock()
	defer p.diskMu.Unlock()
	p.numDiskReports++
	return cluster.DiskReport{Full: p.store.SpaceStats().Full, Process: p.store.ProcessID(), Number: p.numDiskReports}
}

// diskReportOf returns the report in a ping or in its reply.
func diskReportOf(m interface {
	GetDiskFull() bool
	GetProcess() uint64
	GetDiskReport() uint64
}) cluster.DiskReport {
	return cluster.DiskReport{Full: m.GetDiskFull(), Process: m.GetProcess(), Number: m.GetDiskReport()}
}

// Ping sends a ping and returns its outcome and round-trip time. It also records the state in the
// reply: the peer's readiness, clock, access list fingerprint and archive progress, and any
// evidence of a disk rollback.
func (p *Prober) Ping(ctx context.Context, id ring.NodeID) (membership.Outcome, time.Duration) {
	addr, ok := p.view.PeerAddr(id)
	if !ok {
		return membership.Unreachable, 0
	}
	start, sentAt := p.now(), p.view.MonotonicNow()
	p.pool.ResetBackoff(transport.NodeID(id))
	peer := transport.Peer{ID: transport.NodeID(id), Name: p.view.Name(id), Addr: addr}
	disk := p.diskReport()
	reply, err := p.pool.Call(ctx, peer, &peerpb.PeerRequest{Body: &peerpb.PeerRequest_Ping{Ping: &peerpb.Ping{
		HlcBound: uint64(p.store.HLCBound()), Process: p.store.ProcessID(), Archive: p.backupProgress.Report(),
		Access: p.access.Fingerprint(), DiskFull: disk.Full, DiskReport: disk.Number, Demand: p.demand.Demand(),
		AfterCleanShutdown: p.store.AfterCleanShutdown(),
	}}})
	took := p.now().Sub(start)
	p.recordLink(id, reply.GetPing(), err, took)
	if err == nil {
		p.detector.RecordPing(id, took)
		p.view.UpdateRemoteAllowance()
		p.view.RecordReadiness(id, reply.GetPing().GetReady(), sentAt)
		p.view.RecordProcess(id, reply.GetPing().GetProcess(), reply.GetPing().GetAfterCleanShutdown())
		p.view.RecordDiskStall(id, reply.GetPing().GetDiskStalled())
		p.view.RecordDiskReport(id, diskReportOf(reply.GetPing()))
		p.skew.RecordPeerWallTime(id, time.UnixMilli(reply.GetPing().GetWallMs()), took, reply.GetPing().GetClockSuspect())
		p.rollback.RecordClockBound(id, reply.GetPing().GetProcess(), reply.GetPing().GetHlcBound())
		p.access.RecordFingerprint(id, reply.GetPing().GetAccess())
		p.demand.RecordDemand(id, reply.GetPing().GetDemand())
		p.backupProgress.OnPeerReport(id, reply.GetPing().GetProcess(), reply.GetPing().GetArchive())
		p.rollback.OnClockReport(causal.HLC(reply.GetPing().GetRemembered()))
	}
	// If the peer's hybrid clock is too far ahead, the transport drops its reply and returns an
	// OffsetError, so there is no wall clock reading. Use the offset in the error instead, but only
	// if it is large: a hybrid clock can run somewhat ahead of a correct wall clock.
	if offsetErr, ok := errors.AsType[*causal.OffsetError](err); ok && offsetErr.Offset > 2*offsetErr.Max {
		p.skew.RecordRejection(id, offsetErr.Offset)
	}
	outcome := p.peers.ClassifyOutcome(err, nil, took)
	if outcome == membership.Ignored {
		outcome = membership.Timeout // an unanswered ping counts as a timeout
	}
	return outcome, took
}

// Probe pings a node, connecting if necessary, and passes the outcome to the failure detector. It
// reports whether the node answered.
func (p *Prober) Probe(ctx context.Context, id ring.NodeID) bool {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	outcome, took := p.Ping(ctx, id)
	p.detector.Report(id, outcome, took)
	if outcome == membership.OK {
		p.peers.RecordReply(id)
	}
	return outcome == membership.OK
}

// AwaitPeersReady waits up to timeout for the live peers to be ready, because client requests need
// a quorum. This node already serves peers, so nodes that start together do not wait for each
// other.
func (p *Prober) AwaitPeersReady(ctx context.Context, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for pause := firstRetryPause; ; pause *= 2 {
		probeAll(ctx, slices.Values(p.view.UnreadyPeers()), p.Probe)
		if len(p.view.UnreadyPeers()) == 0 || !workers.Sleep(ctx, pause) {
			return
		}
	}
}

// maxBroadcastClusterSize is the largest cluster in which all members are notified after each
// archive upload. In larger clusters they learn of uploads from the periodic pings.
const maxBroadcastClusterSize = 32

// BroadcastBackupProgress pings the live peers after an upload to the backup archive, so that they
// learn of this node's backup progress at once. It does nothing in large clusters.
func (p *Prober) BroadcastBackupProgress(ctx context.Context) {
	if len(p.view.Snapshot().Members()) <= maxBroadcastClusterSize {
		p.ProbeLivePeers(ctx)
	}
}

// AnnounceDiskSpace pings the live peers whenever the local disk becomes full or has space again, so
// that coordinators need not wait for the periodic pings. It runs until ctx is done.
func (p *Prober) AnnounceDiskSpace(ctx context.Context) {
	for {
		select {
		case <-p.store.Disk().FullnessChanged():
			p.view.RecordDiskReport(p.view.Self(), p.diskReport())
			p.ProbeLivePeers(ctx)
		case <-ctx.Done():
			return
		}
	}
}

// ProbeLivePeers probes all live peers concurrently. That also opens the connections before requests
// need them.
func (p *Prober) ProbeLivePeers(ctx context.Context) { probeAll(ctx, p.view.LivePeers(), p.Probe) }

// HasMajorityOfClockReadings reports whether a majority of the live peers have reported their
// clocks. Until then, this node cannot tell whether its own clock is wrong. Timestamps from a wrong
// clock would stay in the data even after the clock is corrected.
func (p *Prober) HasMajorityOfClockReadings() bool {
	alive := len(slices.Collect(p.view.LivePeers()))
	return alive == 0 || 2*p.skew.NumOffsets() > alive
}

// ConfirmClock pings all live peers and reports whether a strict majority of the live members,
// including this node, agrees with the local wall clock. Without live peers, it only compares the
// wall clock with the hybrid clock.
func (p *Prober) ConfirmClock(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, cluster.PeerQueryTimeout)
	defer cancel()
	return p.skew.Confirm(func() (livePeers int) {
		var wg sync.WaitGroup // one goroutine per member
		for id := range p.view.LivePeers() {
			livePeers++
			wg.Go(func() { p.Ping(ctx, id) })
		}
		wg.Wait()
		return livePeers
	})
}

// Gossip publishes the metadata of the local node.
type Gossip interface{ ScheduleMetaUpdate() }

// Run pings the live peers periodically. The pings refresh the measured clock offsets, so a node
// whose clock was wrong becomes ready again once the clock is corrected. Run also publishes and
// logs changes of this node's readiness.
func (p *Prober) Run(ctx context.Context, gossip Gossip) {
	logged := ""
	runCycles(ctx, p.view.LivePeers(), p.Probe, func() {
		reason := p.status.NotReadyReason()
		if p.status.ReadinessGossipStale() {
			gossip.ScheduleMetaUpdate()
		}
		if reason != logged {
			logged = reason
			if reason != "" && !p.status.Stopping() {
				p.log.Warn("not ready", "reason", reason)
			}
		}
	})
}
