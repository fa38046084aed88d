package topology

import (
	"context"
	"time"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/node/topology/healing"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// SickPeers returns this node's record of its peers' recent failures.
func (m *Manager) SickPeers() (sick []*peerpb.SickNode) {
	for id, s := range m.opts.View.SickPeers() {
		sick = append(sick, &peerpb.SickNode{
			Id: id[:], Failures: uint32(s.Failures), Flapping: s.Flapping(), StorageFailed: s.StorageFailed,
			DiskStalled: s.DiskStalled, ForMs: min(s.For, m.timers.Load().Running()).Milliseconds(),
			Version: m.opts.View.Attributes(id).Version,
		})
	}
	return sick
}

func sicknessFromProto(sick []*peerpb.SickNode) map[ring.NodeID]healing.Sickness {
	out := make(map[ring.NodeID]healing.Sickness, len(sick))
	for _, s := range sick {
		if len(s.GetId()) == len(ring.NodeID{}) && (s.GetFlapping() || s.GetDiskStalled()) {
			out[ring.NodeID(s.GetId())] = healing.Sickness{
				For: time.Duration(s.GetForMs()) * time.Millisecond, DiskStalled: s.GetDiskStalled(), Version: s.GetVersion(),
			}
		}
	}
	return out
}

// isWell reports whether a node is alive, and neither flapping nor stalled.
func (m *Manager) isWell(id ring.NodeID) bool {
	return m.opts.View.Alive(id) && !m.opts.View.IsSick(id)
}

// hasForgottenFailures reports whether this node has crashed so recently that its peers may know of sick members
// that it has no record of.
func (m *Manager) hasForgottenFailures() bool {
	return m.opts.Store.AfterCrash() && m.timers.Load().Running() < m.opts.View.RecoveryTime()
}

// ExplainOwnSickness completes the result of HealingStatus on a node that its peers report as sick. The node has
// no record of its own failures, so it would otherwise see nothing to heal.
func (m *Manager) ExplainOwnSickness(ctx context.Context, status *pb.SelfHealingStatus) {
	if status.GetState() == pb.SelfHealingStatus_STATE_IDLE {
		snap := m.opts.Metadata.Snapshot()
		m.describeDecision(m.explainHealing(ctx, snap, m.collectHealingInput(ctx, snap), healing.Decision{}), status)
	}
}

// NeedsOwnReplacement reports whether all rules of self-healing allow it to give up this node as sick, but the
// cluster has no spare and cannot do without the node. An empty node with its name would then replace it.
func (m *Manager) NeedsOwnReplacement(ctx context.Context, snap *metadata.Snapshot) bool {
	in := m.collectHealingInput(ctx, snap)
	d := healing.Decide(in)
	return len(d.Options) > 0 && d.Sick == m.opts.Self && len(healing.BlockingBuckets(snap.Epoch, in.View.Buckets)) == 0 &&
		in.AcceptsEmptyNode(m.opts.Self) && m.planHealing(ctx, snap, in, d.Options).refusal != nil && ctx.Err() == nil
}
