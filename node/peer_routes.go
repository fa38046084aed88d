package node

import (
	"github.com/starling-db/starling/node/replica"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// peerRoutes returns the handler table of the peer protocol. It has one route for each request
// type.
func peerRoutes(n *Node, replicas *replica.Service) []peerRoute {
	h := peerHandlers{n}
	return []peerRoute{
		// Reads and writes of items.
		batchedRoute[pb.PeerRequest_Write](serveWhenReady, replicas.ServeWrites),
		batchedRoute[pb.PeerRequest_Handoff](serveWhenReady, replicas.ServeWrites),
		unaryRoute[pb.PeerRequest_Offer](serveWhenReady, replicas.ServeOffer),
		asyncRoute[pb.PeerRequest_Read](serveAlways, replicas.ServeRead), // checks readiness after validating the key
		asyncRoute[pb.PeerRequest_WriteBatch](serveWhenReady, replicas.ServeWriteBatch),
		unaryRoute[pb.PeerRequest_ReadDigests](serveWhenReady, replicas.ServeReadDigests),
		asyncRoute[pb.PeerRequest_Vote](serveWhenReady, replicas.ServeVote),
		unaryRoute[pb.PeerRequest_Range](serveWhenReady, replicas.ServeRange),
		unaryRoute[pb.PeerRequest_ReadIndex](serveWhenReady, replicas.ServeReadIndex),
		unaryRoute[pb.PeerRequest_Relay](serveWhenReady, replicas.ServeRelay),
		unaryRoute[pb.PeerRequest_Forward](serveWhenReady, h.coordinateForwarded),
		unaryRoute[pb.PeerRequest_Turn](serveWhenReady, n.transactions.ServeTurn),
		unaryRoute[pb.PeerRequest_WakePublisher](serveWhenReady, n.serveWakePublisher),
		unaryRoute[pb.PeerRequest_RestoreItems](serveWhenReady, h.storeRestoredItems),

		// Anti-entropy, watermark rounds and rebalancing.
		unaryRoute[pb.PeerRequest_Compare](serveWhenReady, h.runAntiEntropy),
		unaryRoute[pb.PeerRequest_CompareRoots](serveWhenReady, n.repairSessions.HandleSessionRequest),
		unaryRoute[pb.PeerRequest_CompareNodes](serveWhenReady, n.repairSessions.HandleSessionRequest),
		unaryRoute[pb.PeerRequest_CompareRanges](serveWhenReady, n.repairSessions.HandleSessionRequest),
		unaryRoute[pb.PeerRequest_CompareItems](serveWhenReady, n.repairSessions.HandleSessionRequest),
		unaryRoute[pb.PeerRequest_Attest](serveWhenReady, h.closeTimestamp),
		unaryRoute[pb.PeerRequest_RaiseFloors](serveWhenReady, h.advanceWatermarks),
		unaryRoute[pb.PeerRequest_PullRange](serveWhenReady, h.pullRange),
		unaryRoute[pb.PeerRequest_ReadRangeHashes](serveWhenReady, h.readRangeHashes),
		unaryRoute[pb.PeerRequest_ReadMoves](serveWhenReady, h.readStreamedRanges),

		// Cluster metadata, backup and administration. Nodes need these in order to become ready,
		// and operators need them to diagnose a node that is not ready.
		unaryRoute[pb.PeerRequest_Ping](serveAlways, h.ping),
		unaryRoute[pb.PeerRequest_PullState](serveAlways, h.pullMetadata),
		unaryRoute[pb.PeerRequest_PushState](serveAlways, h.pushMetadata),
		unaryRoute[pb.PeerRequest_Propose](serveAlways, h.serveBootstrapRequest),
		unaryRoute[pb.PeerRequest_Decide](serveAlways, h.serveEpochPaxos),
		unaryRoute[pb.PeerRequest_ProposeEpoch](serveAlways, h.proposeEpoch),
		unaryRoute[pb.PeerRequest_TellMove](serveAlways, h.reportRebalanceProgress),
		unaryRoute[pb.PeerRequest_ReadClaims](serveAlways, h.readWatermarks),
		unaryRoute[pb.PeerRequest_ReadChanges](serveAlways, h.readChangeFeed),
		unaryRoute[pb.PeerRequest_UploadObject](serveAlways, h.uploadBackupObject),
		unaryRoute[pb.PeerRequest_ReadObject](serveAlways, h.readBackupObject),
		unaryRoute[pb.PeerRequest_PullAccess](serveAlways, h.pullAccessList),
		unaryRoute[pb.PeerRequest_ListHints](serveAlways, h.reportNodeStatus),
		unaryRoute[pb.PeerRequest_IndexProgress](serveAlways, n.indexes.ServeProgress),
		unaryRoute[pb.PeerRequest_ListTasks](serveAlways, h.listTasks),
		unaryRoute[pb.PeerRequest_ListSlowRequests](serveAlways, h.listSlowRequests),
		unaryRoute[pb.PeerRequest_ReadActivity](serveAlways, h.readActivity),
		unaryRoute[pb.PeerRequest_Top](serveAlways, h.reportLoad),
		unaryRoute[pb.PeerRequest_GetTask](serveAlways, h.getTask),
		unaryRoute[pb.PeerRequest_ListUndoItems](serveAlways, h.listUndoItems),
		unaryRoute[pb.PeerRequest_CancelTask](serveAlways, h.cancelTask),
	}
}
