package node

import (
	"context"
	"errors"

	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/node/topology/consensus"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// peerHandlers adapts the node's subsystems to the peer protocol. Each method unwraps one type of
// request, calls the subsystem that serves it and wraps the result. See peerRoutes.
type peerHandlers struct{ n *Node }

// coordinateForwarded coordinates a write that another node forwarded, and never forwards it again.
// It fails if this node may not coordinate writes to the item. If the sender's ring is outdated,
// that failure is reported as a stale-epoch error.
func (h peerHandlers) coordinateForwarded(
	ctx context.Context, _ ring.NodeID, m *pb.PeerRequest,
) (*pb.PeerReply, error) {
	reply, err := h.n.kv.CoordinateForwarded(ctx, m.GetForward())
	_, started := errors.AsType[*coordinator.QuorumError](err)
	if now := h.n.view.Epoch(); !started && errors.Is(err, coordinator.ErrNotCoordinator) && now.Number > m.GetEpoch() {
		return nil, h.n.peers.RejectStaleEpoch(m.GetEpoch(), now)
	}
	return &pb.PeerReply{Body: &pb.PeerReply_Forward{Forward: reply}}, err
}

func (h peerHandlers) ping(_ context.Context, from ring.NodeID, m *pb.PeerRequest) (*pb.PeerReply, error) {
	return &pb.PeerReply{Body: &pb.PeerReply_Ping{Ping: h.n.prober.HandlePing(from, m.GetPing())}}, nil
}

func (h peerHandlers) pullMetadata(_ context.Context, _ ring.NodeID, m *pb.PeerRequest) (*pb.PeerReply, error) {
	theirs := m.GetPullState().GetFingerprint()
	reply := &pb.PullStateReply{Identical: theirs != 0 && theirs == h.n.metadataManager.Fingerprint()}
	if !reply.Identical {
		reply.Document = h.n.metadataManager.EncodedDocument()
	}
	return &pb.PeerReply{Body: &pb.PeerReply_PullState{PullState: reply}}, nil
}

func (h peerHandlers) pushMetadata(ctx context.Context, from ring.NodeID, m *pb.PeerRequest) (*pb.PeerReply, error) {
	reply, err := h.n.metadataManager.HandlePushState(ctx, from, m.GetPushState())
	return &pb.PeerReply{Body: &pb.PeerReply_PushState{PushState: reply}}, err
}

// serveBootstrapRequest serves a step of the vote by which nodes form a new cluster.
func (h peerHandlers) serveBootstrapRequest(ctx context.Context, from ring.NodeID, m *pb.PeerRequest) (*pb.PeerReply, error) {
	reply, err := h.n.metadataManager.HandleBootstrapRequest(ctx, from, m.GetPropose())
	return &pb.PeerReply{Body: &pb.PeerReply_Propose{Propose: reply}}, err
}

// serveEpochPaxos serves a Paxos request for a ring epoch.
func (h peerHandlers) serveEpochPaxos(ctx context.Context, from ring.NodeID, m *pb.PeerRequest) (*pb.PeerReply, error) {
	reply, err := h.n.epochConsensus.HandleAcceptorRequest(ctx, from, m.GetDecide())
	return &pb.PeerReply{Body: &pb.PeerReply_Decide{Decide: reply}}, consensus.RPCError(err)
}

// proposeEpoch proposes a ring epoch through Paxos on behalf of another node.
func (h peerHandlers) proposeEpoch(ctx context.Context, _ ring.NodeID, m *pb.PeerRequest) (*pb.PeerReply, error) {
	ctx, cancel := h.n.admission.WithRequestDeadline(ctx) // leaves time to send the reply
	defer cancel()
	reply, err := h.n.epochConsensus.HandlePropose(ctx, m.GetProposeEpoch())
	return &pb.PeerReply{Body: &pb.PeerReply_ProposeEpoch{ProposeEpoch: reply}}, consensus.RPCError(err)
}

func (h peerHandlers) reportRebalanceProgress(_ context.Context, _ ring.NodeID, m *pb.PeerRequest) (*pb.PeerReply, error) {
	reply, err := h.n.topology.LocalProgress(m.GetTellMove())
	return &pb.PeerReply{Body: &pb.PeerReply_TellMove{TellMove: reply}}, err
}

func (h peerHandlers) readWatermarks(_ context.Context, from ring.NodeID, m *pb.PeerRequest) (*pb.PeerReply, error) {
	reply, err := h.n.repairSessions.ReadWatermarks(from, m.GetEpoch(), m.GetReadClaims())
	return &pb.PeerReply{Body: &pb.PeerReply_ReadClaims{ReadClaims: reply}}, err
}

// runAntiEntropy runs an anti-entropy session at another node's request.
func (h peerHandlers) runAntiEntropy(ctx context.Context, _ ring.NodeID, m *pb.PeerRequest) (*pb.PeerReply, error) {
	reply, err := h.n.repairSessions.Compare(ctx, m.GetCompare())
	return &pb.PeerReply{Body: &pb.PeerReply_Compare{Compare: reply}}, err
}

// closeTimestamp serves the first step of a watermark round (a periodic repair): this node durably
// promises to reject new writes at or below the requested timestamp.
func (h peerHandlers) closeTimestamp(ctx context.Context, _ ring.NodeID, m *pb.PeerRequest) (*pb.PeerReply, error) {
	reply, err := h.n.watermarkRounds.CloseTimestamp(ctx, m.GetEpoch(), m.GetAttest())
	return &pb.PeerReply{Body: &pb.PeerReply_Attest{Attest: reply}}, err
}

func (h peerHandlers) advanceWatermarks(ctx context.Context, _ ring.NodeID, m *pb.PeerRequest) (*pb.PeerReply, error) {
	err := h.n.watermarkRounds.AdvanceWatermarks(ctx, m.GetEpoch(), m.GetRaiseFloors())
	return &pb.PeerReply{Body: &pb.PeerReply_RaiseFloors{RaiseFloors: &pb.RaiseFloorsReply{}}}, err
}

func (h peerHandlers) pullRange(ctx context.Context, from ring.NodeID, m *pb.PeerRequest) (*pb.PeerReply, error) {
	reply, err := h.n.rangeStreamer.HandlePullRange(ctx, from, m.GetEpoch(), m.GetPullRange())
	return &pb.PeerReply{Body: &pb.PeerReply_PullRange{PullRange: reply}}, err
}

// readRangeHashes returns a partition's Merkle hashes to its former owner.
func (h peerHandlers) readRangeHashes(ctx context.Context, _ ring.NodeID, m *pb.PeerRequest) (*pb.PeerReply, error) {
	reply, err := h.n.rangeStreamer.HandleReadRangeHashes(ctx, m.GetEpoch(), m.GetReadRangeHashes())
	return &pb.PeerReply{Body: &pb.PeerReply_ReadRangeHashes{ReadRangeHashes: reply}}, err
}

// readStreamedRanges reports which of the requested ranges this node has finished streaming in a
// rebalance.
func (h peerHandlers) readStreamedRanges(_ context.Context, _ ring.NodeID, m *pb.PeerRequest) (*pb.PeerReply, error) {
	reply, err := h.n.rangeStreamer.HandleReadMoves(m.GetReadMoves())
	return &pb.PeerReply{Body: &pb.PeerReply_ReadMoves{ReadMoves: reply}}, err
}

func (h peerHandlers) readChangeFeed(ctx context.Context, _ ring.NodeID, m *pb.PeerRequest) (*pb.PeerReply, error) {
	reply, err := h.n.backup.Feed.ReadChanges(ctx, m.GetReadChanges())
	return &pb.PeerReply{Body: &pb.PeerReply_ReadChanges{ReadChanges: reply}}, err
}

// uploadBackupObject uploads a backup file to the archive at a peer's request.
func (h peerHandlers) uploadBackupObject(ctx context.Context, from ring.NodeID, m *pb.PeerRequest) (*pb.PeerReply, error) {
	err := h.n.backup.Uploader.UploadObject(ctx, from, m.GetUploadObject())
	return &pb.PeerReply{Body: &pb.PeerReply_UploadObject{UploadObject: &pb.UploadObjectReply{}}}, err
}

func (h peerHandlers) storeRestoredItems(ctx context.Context, from ring.NodeID, m *pb.PeerRequest) (*pb.PeerReply, error) {
	return h.n.backup.Restorer.ServeRestoreItems(ctx, from, m)
}

func (h peerHandlers) readBackupObject(_ context.Context, from ring.NodeID, m *pb.PeerRequest) (*pb.PeerReply, error) {
	reply, err := h.n.backup.Uploader.ReadObject(from, m.GetReadObject())
	return &pb.PeerReply{Body: &pb.PeerReply_ReadObject{ReadObject: reply}}, err
}

// pullAccessList returns this node's copy of the access list (users and permissions).
func (h peerHandlers) pullAccessList(context.Context, ring.NodeID, *pb.PeerRequest) (*pb.PeerReply, error) {
	reply := &pb.PullAccessReply{Document: h.n.accessControl.EncodeForPeer()}
	return &pb.PeerReply{Body: &pb.PeerReply_PullAccess{PullAccess: reply}}, nil
}

// reportNodeStatus serves a ListHints request. Besides hint statistics, that request can ask for
// this node's repair lag, health, bucket usage or delivery report.
func (h peerHandlers) reportNodeStatus(_ context.Context, from ring.NodeID, m *pb.PeerRequest) (*pb.PeerReply, error) {
	if m.GetListHints().GetDelivery() {
		reply := &pb.ListHintsReply{Delivery: h.n.replicationLag.Report(from)}
		return &pb.PeerReply{Body: &pb.PeerReply_ListHints{ListHints: reply}}, nil
	}
	return &pb.PeerReply{Body: &pb.PeerReply_ListHints{ListHints: h.n.admin.LocalNodeReport(m.GetListHints())}}, nil
}

func (h peerHandlers) listTasks(context.Context, ring.NodeID, *pb.PeerRequest) (*pb.PeerReply, error) {
	return &pb.PeerReply{Body: &pb.PeerReply_ListTasks{ListTasks: h.n.admin.LocalTasks()}}, nil
}

func (h peerHandlers) listSlowRequests(context.Context, ring.NodeID, *pb.PeerRequest) (*pb.PeerReply, error) {
	return &pb.PeerReply{Body: &pb.PeerReply_ListSlowRequests{ListSlowRequests: h.n.admin.LocalSlowRequests()}}, nil
}

func (h peerHandlers) readActivity(_ context.Context, _ ring.NodeID, m *pb.PeerRequest) (*pb.PeerReply, error) {
	reply, err := h.n.admin.LocalActivity(m.GetReadActivity())
	return &pb.PeerReply{Body: &pb.PeerReply_ReadActivity{ReadActivity: reply}}, err
}

func (h peerHandlers) reportLoad(ctx context.Context, _ ring.NodeID, m *pb.PeerRequest) (*pb.PeerReply, error) {
	reply, err := h.n.admin.LocalTop(ctx, m.GetTop())
	return &pb.PeerReply{Body: &pb.PeerReply_Top{Top: reply}}, err
}

func (h peerHandlers) getTask(ctx context.Context, _ ring.NodeID, m *pb.PeerRequest) (*pb.PeerReply, error) {
	reply, err := h.n.admin.GetLocalTask(ctx, m.GetGetTask())
	return &pb.PeerReply{Body: &pb.PeerReply_GetTask{GetTask: reply}}, err
}

// listUndoItems returns a page of the items that an undo task on this node has processed. An undo
// task reverts a bucket's writes in a time window.
func (h peerHandlers) listUndoItems(_ context.Context, _ ring.NodeID, m *pb.PeerRequest) (*pb.PeerReply, error) {
	reply, err := h.n.admin.ListLocalUndoItems(m.GetListUndoItems())
	return &pb.PeerReply{Body: &pb.PeerReply_ListUndoItems{ListUndoItems: reply}}, err
}

func (h peerHandlers) cancelTask(_ context.Context, _ ring.NodeID, m *pb.PeerRequest) (*pb.PeerReply, error) {
	reply, err := h.n.admin.CancelLocalTask(m.GetCancelTask())
	return &pb.PeerReply{Body: &pb.PeerReply_CancelTask{CancelTask: reply}}, err
}
