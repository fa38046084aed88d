package repair

import (
	"context"

	"github.com/starling-db/starling/antientropy"
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// roundPeer implements antientropy.RoundPeer: it sends the requests of a watermark round's leader
// to the owners. A request to another node is an RPC; a request to this node is a local call.
type roundPeer struct {
	rounds *Rounds
	silent [][]byte // the IDs of the nodes that a partial round leaves out
}

// sendCloseTimestamp sends m to node id, which may be this node. The receiver handles the request in
// Rounds.CloseTimestamp, the first step of a watermark round.
func (p roundPeer) sendCloseTimestamp(
	ctx context.Context, id ring.NodeID, epoch uint64, m *peerpb.Attest,
) (*peerpb.AttestReply, error) {
	r := p.rounds
	if id == r.opts.Self {
		return r.CloseTimestamp(ctx, epoch, m)
	}
	reply, err := r.sessions.peer.Call(ctx, id, epoch, &peerpb.PeerRequest{Body: &peerpb.PeerRequest_Attest{Attest: m}})
	return reply.GetAttest(), err
}

// CloseTimestamp asks node id to reject new writes with timestamps up to lowWatermark.
func (p roundPeer) CloseTimestamp(
	ctx context.Context, id ring.NodeID, epoch uint64, at, lowWatermark causal.HLC, parts []antientropy.GroupPartition,
) (*peerpb.AttestReply, error) {
	r := p.rounds
	reply, err := p.sendCloseTimestamp(ctx, id, epoch, &peerpb.Attest{
		At: uint64(at), Through: uint64(lowWatermark), Parts: antientropy.PartitionsToProto(parts), Silent: p.silent,
	})
	// Record the partitions for which the node has no old hints, but only if the reply is well
	// formed, with a process ID and one low watermark (Floors) per partition. The watermark round
	// treats any other reply as a failure. A partial round does not learn of all hints.
	if err == nil && len(p.silent) == 0 && reply.GetProcess() != 0 && len(reply.GetFloors()) == len(parts) {
		r.noHintConfirmations.recordReply(epoch, id, parts, reply.GetHinted())
	}
	return reply, err
}

// Confirm asks node id whether it has restarted or lost data, with an empty Attest request.
func (p roundPeer) Confirm(ctx context.Context, id ring.NodeID) (*peerpb.AttestReply, error) {
	return p.sendCloseTimestamp(ctx, id, p.rounds.opts.Metadata.Epoch().Number, &peerpb.Attest{})
}

// SyncPair asks the owner pair.A, which may be this node, to run anti-entropy with pair.B. It returns
// the partitions whose replicas may still differ.
func (p roundPeer) SyncPair(ctx context.Context, pair antientropy.OwnerPair) ([]uint32, error) {
	r := p.rounds
	if pair.A == r.opts.Self {
		report, err := r.sessions.runner.Sync(ctx, pair.B,
			antientropy.Scope{Group: pair.Group, Partitions: pair.Partitions})
		return report.GetDoubtful(), err
	}
	reply, err := r.opts.Peers.CallBackground(ctx, pair.A,
		&peerpb.PeerRequest{Epoch: r.opts.Metadata.Epoch().Number, Body: &peerpb.PeerRequest_Compare{
			Compare: &pb.CompareRequest{
				NodeId: pair.A[:], WithId: pair.B[:],
				Partitions: antientropy.ToUint32s(pair.Partitions), N: uint32(pair.Group),
			},
		}}, sessionTimeout)
	if err == nil && reply.GetCompare() == nil {
		err = rpcerr.MalformedReply(r.opts.Members.Name(pair.A), "an empty reply to an anti-entropy request")
	}
	return reply.GetCompare().GetDoubtful(), err
}

// AdvanceWatermarks asks the owner update.Node to raise its low watermarks and tombstone GC thresholds.
func (p roundPeer) AdvanceWatermarks(
	ctx context.Context, epoch uint64, lowWatermark causal.HLC, update antientropy.WatermarkUpdate,
) error {
	r := p.rounds
	m := &peerpb.RaiseFloors{
		Process: update.ProcessID, Floor: uint64(lowWatermark), Parts: antientropy.PartitionsToProto(update.Partitions),
	}
	for _, l := range update.GCThresholds {
		m.PurgeLevels = append(m.PurgeLevels, uint64(l))
	}
	m.SettledDeltas = antientropy.TimesToDeltas(update.Settled)
	if update.Node == r.opts.Self {
		return r.AdvanceWatermarks(ctx, epoch, m)
	}
	_, err := r.sessions.peer.Call(ctx, update.Node, epoch, &peerpb.PeerRequest{
		Body: &peerpb.PeerRequest_RaiseFloors{RaiseFloors: m},
	})
	return err
}
