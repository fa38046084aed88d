package topology

import (
	"context"
	"errors"

	"github.com/starling-db/starling/internal/base/task"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// progressRequest builds a request for a peer's rebalance progress and the nodes that it can reach.
func progressRequest(req *peerpb.TellMove) *peerpb.PeerRequest {
	return &peerpb.PeerRequest{Body: &peerpb.PeerRequest_TellMove{TellMove: req}}
}

// LocalProgress returns this node's rebalance progress and the nodes that it can reach. It also
// adds the reports on its disk and for self-healing if req asks for them.
func (m *Manager) LocalProgress(req *peerpb.TellMove) (*peerpb.TellMoveReply, error) {
	m.opts.View.WakeJoinerProbes()
	out := &peerpb.TellMoveReply{Progress: m.transferProgress()}
	for _, peer := range m.opts.View.Nodes() {
		if m.opts.View.Reachable(peer.ID) {
			out.Alive = append(out.Alive, peer.ID[:])
		}
	}
	if req.GetHealing() {
		out.Healing = m.healingReport(out.Progress)
	}
	if req.GetDisk() == nil {
		return out, nil
	}
	var err error
	out.Disk, err = m.reportDisk(req.GetDisk())
	return out, err
}

// transferProgress returns the progress of this node's streaming and of its rebuild.
func (m *Manager) transferProgress() *pb.MoveProgress {
	p := m.opts.RangeStreamer.RebalanceProgress()
	p.Rebuild = m.opts.Rebuilder.Progress()
	return p
}

// CollectProgress collects the rebalance progress of all nodes, including this one. missing names the
// nodes that did not respond.
func (m *Manager) CollectProgress(ctx context.Context) (progress map[ring.NodeID]*pb.MoveProgress, missing []string) {
	progress = make(map[ring.NodeID]*pb.MoveProgress)
	missing = m.opts.Peers.Broadcast(ctx, m.opts.View, progressRequest(&peerpb.TellMove{}), func(id ring.NodeID, reply *peerpb.PeerReply) {
		progress[id] = reply.GetTellMove().GetProgress()
	})
	progress[m.opts.Self] = m.transferProgress()
	return progress, missing
}

// TrackRebalance reports a rebalance's progress as a task until the rebalance ends. Canceling the
// task aborts the rebalance, but shutting down this node does not.
func (m *Manager) TrackRebalance(ctx context.Context, joint *ring.Epoch, p *task.Progress) error {
	var reported pb.MoveProgress
	for m.opts.Metadata.Epoch().Number <= joint.Number {
		reports, _ := m.CollectProgress(ctx)
		var sum pb.MoveProgress
		for _, report := range reports {
			if report.GetEpoch() == joint.Number {
				sum.Ranges += report.GetRanges()
				sum.RangesDone += report.GetRangesDone()
				sum.Bytes += report.GetBytes()
				sum.BytesLeft += report.GetBytesLeft()
			}
		}
		p.SetTotal("bytes", int64(sum.Bytes+sum.BytesLeft))
		p.SetTotal("ranges", int64(sum.Ranges))
		p.Add(task.Counter{Name: "bytes", Done: int64(sum.Bytes) - int64(reported.Bytes)},
			task.Counter{Name: "ranges", Done: int64(sum.RangesDone) - int64(reported.RangesDone)})
		reported.Bytes, reported.RangesDone = sum.Bytes, sum.RangesDone
		if workers.Sleep(ctx, RingCheckInterval) {
			continue
		}
		if m.opts.Stopping.Err() != nil {
			return ctx.Err()
		}
		abortCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), m.opts.RequestTimeout)
		defer cancel()
		_, err := m.AbortRebalance(abortCtx, joint)
		return errors.Join(ctx.Err(), err)
	}
	for _, c := range m.opts.Metadata.Snapshot().History {
		if c.Number == joint.Number+1 && c.Kind == peerpb.EpochChange_KIND_ABORTED {
			return errRebalanceAborted
		}
	}
	return nil
}

var errRebalanceAborted = errors.New("the rebalance was aborted; the ring is unchanged")

// AbortRebalance commits, through Paxos, the epoch that restores the layout from before the
// rebalance. joint is the epoch that began the rebalance.
func (m *Manager) AbortRebalance(ctx context.Context, joint *ring.Epoch) (*ring.Epoch, error) {
	aborted, err := joint.Abort()
	if err != nil {
		return nil, err
	}
	m.opts.Logger.Info("aborting the rebalance", "epoch", joint.Number)
	return m.opts.EpochConsensus.Propose(ctx, aborted)
}
