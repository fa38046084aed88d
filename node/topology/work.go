package topology

import (
	"slices"
	"sync"
	"time"

	"github.com/starling-db/starling/internal/limit/budget"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/transfer"
	"github.com/starling-db/starling/node/topology/healing"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// workTimers holds a timer for each kind of work that this node has yet to finish. It needs no goroutine,
// because the observers ask for a report regularly while the cluster waits for anything.
type workTimers struct {
	mu        sync.Mutex
	sampledAt time.Duration
	timers    map[string]healing.WorkTimer
}

// measureIdleWork returns the value of peerpb.HealingReport.IdleMs. oldestHints describes the hints of the live
// target that has the oldest one.
func (m *Manager) measureIdleWork(p *pb.MoveProgress, oldestHints storage.HintStats) map[string]int64 {
	samples := m.sampleWork(p, oldestHints)
	w := &m.work
	w.mu.Lock()
	defer w.mu.Unlock()
	now := m.opts.View.MonotonicNow()
	timers, idle := make(map[string]healing.WorkTimer), make(map[string]int64)
	for kind, sample := range samples {
		timer := healing.WorkTimer{Last: sample}
		if last, ok := w.timers[kind]; ok {
			timer = last.Advance(now-w.sampledAt, sample)
		}
		timers[kind], idle[kind] = timer, timer.Idle.Milliseconds()
	}
	w.timers, w.sampledAt = timers, now
	return idle
}

func (m *Manager) sampleWork(p *pb.MoveProgress, oldestHints storage.HintStats) map[string]healing.Work {
	snap, work := m.opts.Metadata.Snapshot(), make(map[string]healing.Work)
	if p.GetRangesDone() < p.GetRanges() {
		work[healing.WorkStreaming] = streamingWork(m.opts.RangeStreamer.StreamProgress())
	}
	if p.GetRebuild() != nil {
		work[healing.WorkRebuild] = rebuildWork(p.GetRebuild(), m.hasDownMember(snap))
	}
	if oldestHints.Items > 0 {
		s := m.opts.HintStats()
		work[healing.WorkHints] = healing.Work{
			Progress: uint64(oldestHints.OldestCreatedAt), Failures: s.Failed,
			InFlight: s.ActiveTargets > 0 && !m.opts.View.IsDiskFull(ring.NodeID(oldestHints.Target)),
		}
	}
	if handoff, pending := m.handoffWork(snap, p); pending {
		work[healing.WorkHandoff] = handoff
	} else if !snap.IsMember(m.opts.Self) && !m.opts.Archive.Drained() {
		s := m.opts.ArchiveStats()
		work[healing.WorkArchive] = healing.Work{Progress: s.Uploads, Failures: s.FailedAttempts, InFlight: s.SpoolBytes > 0}
	}
	return work
}

func streamingWork(p transfer.Progress) healing.Work {
	w := healing.Work{Progress: uint64(p.CompletedRanges), Failures: p.Errors, InFlight: len(p.ActiveSources) > 0}
	if p.MissingSpaceBytes == 0 { // a paused stream keeps fetching a page that it cannot store
		w.Progress += p.BytesSinceStartup
	}
	return w
}

func rebuildWork(p *pb.RebuildProgress, isMemberDown bool) healing.Work {
	w := healing.Work{Progress: uint64(p.GetPartitionsFetched())}
	// The last phase needs every owner, and repeats its exchanges with the others until then.
	lacksOwner := isMemberDown && p.GetPartitionsFetched() == p.GetPartitions()
	if limit := budget.Limit(p.GetLimit()); !lacksOwner && limit != budget.LimitDiskSpace {
		w.Progress += p.GetBytes()
		w.InFlight = limit != budget.LimitStalled
	}
	return w
}

// handoffWork samples the handoff of the data that this node no longer owns.
func (m *Manager) handoffWork(snap *metadata.Snapshot, p *pb.MoveProgress) (w healing.Work, pending bool) {
	mover := m.opts.RangeStreamer
	cleanup := mover.CleanupProgress()
	w = healing.Work{Progress: cleanup.Steps, Failures: cleanup.Failures, InFlight: cleanup.InFlight}
	if !snap.IsMember(m.opts.Self) {
		s := m.opts.HintStats()
		w.Progress += s.Delivered
		w.Failures += s.Failed
		w.InFlight = w.InFlight || s.ActiveTargets > 0
		return w, p.GetLeftovers() > 0 || p.GetHints() > 0
	}
	if p.GetLeftovers() == 0 {
		return w, false
	}
	// A member also has leftovers whenever it serves as a fallback, and nothing waits for those.
	return w, cleanup.InFlight || slices.ContainsFunc(
		transfer.LeftoverRanges(snap.Epoch, m.opts.Self, snap.DistinctQuorums(), mover.HasData),
		func(r transfer.Range) bool { return mover.HandoverPending(snap.Epoch, r.Partition, r.Group) })
}
