package integration

import (
	"github.com/starling-db/starling/antientropy/repair"
	"github.com/starling-db/starling/antientropy/rollback"
	"github.com/starling-db/starling/antientropy/watermark"
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/undo"
	"github.com/starling-db/starling/internal/base/testhook"
	"github.com/starling-db/starling/internal/limit/budget"
	"github.com/starling-db/starling/internal/membership"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/transfer"
	"github.com/starling-db/starling/internal/transport"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/admission"
	"github.com/starling-db/starling/node/clockguard"
	"github.com/starling-db/starling/node/kv"
	"github.com/starling-db/starling/node/peers"
	"github.com/starling-db/starling/node/replica"
	"github.com/starling-db/starling/node/security"
)

// nodeHooks is a node together with its components, which have the same names as in node.Node.
type nodeHooks struct {
	*node.Node
	opts             *node.Options
	clock            *causal.Clock
	clockGuard       *clockguard.Guard
	metadataManager  *metadata.Manager
	membership       *membership.Membership
	failureDetector  *membership.Detector
	accessControl    *security.Access
	peerPool         *transport.Pool
	peers            *peers.Peers
	admission        *admission.Gate
	replicas         *replica.Replicas
	coordinator      *coordinator.Coordinator
	kv               *kv.Service
	backup           *backup.Service
	undoItemStore    *struct{ undo.ItemStore }
	backgroundBudget *budget.Budget
	watermarkGuard   *watermark.Guard
	watermarks       *watermark.Table
	rollbackDetector *rollback.Detector
	watermarkRounds  *repair.Rounds
	rebuilder        *repair.Rebuilder
	rangeStreamer    *transfer.Mover
}

func hooks(n *node.Node) nodeHooks {
	return nodeHooks{
		Node:             n,
		opts:             testhook.Component[node.Options](n),
		clock:            testhook.Component[causal.Clock](n),
		clockGuard:       testhook.Component[clockguard.Guard](n),
		metadataManager:  testhook.Component[metadata.Manager](n),
		membership:       testhook.Component[membership.Membership](n),
		failureDetector:  testhook.Component[membership.Detector](n),
		accessControl:    testhook.Component[security.Access](n),
		peerPool:         testhook.Component[transport.Pool](n),
		peers:            testhook.Component[peers.Peers](n),
		admission:        testhook.Component[admission.Gate](n),
		replicas:         testhook.Component[replica.Replicas](n),
		coordinator:      testhook.Component[coordinator.Coordinator](n),
		kv:               testhook.Component[kv.Service](n),
		backup:           testhook.Component[backup.Service](n),
		undoItemStore:    testhook.Component[struct{ undo.ItemStore }](n),
		backgroundBudget: testhook.Component[budget.Budget](n),
		watermarkGuard:   testhook.Component[watermark.Guard](n),
		watermarks:       testhook.Component[watermark.Table](n),
		rollbackDetector: testhook.Component[rollback.Detector](n),
		watermarkRounds:  testhook.Component[repair.Rounds](n),
		rebuilder:        testhook.Component[repair.Rebuilder](n),
		rangeStreamer:    testhook.Component[transfer.Mover](n),
	}
}
