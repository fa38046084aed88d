package node

import "github.com/starling-db/starling/internal/base/testhook"

func init() {
	testhook.NodeComponents = func(node any) []any {
		n := node.(*Node)
		return []any{
			&n.opts, n.clock, n.clockGuard, n.metadataManager, n.membership, n.failureDetector,
			n.accessControl, n.peerPool, n.peers, n.admission, n.replicas, n.coordinator, n.kv, n.backup,
			&n.undoItemStore, n.backgroundBudget, n.watermarkGuard, n.watermarks, n.rollbackDetector,
			n.watermarkRounds, n.rebuilder, n.rangeStreamer, n.admin,
		}
	}
}
