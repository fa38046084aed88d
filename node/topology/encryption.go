package topology

import (
	"context"
	"slices"

	"github.com/starling-db/starling/internal/base/retrylog"
	"github.com/starling-db/starling/internal/metadata"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// JoiningWithoutDataKey returns the sorted names of the nodes that joint would add although withoutDataKey forbids it.
func (m *Manager) JoiningWithoutDataKey(ctx context.Context, joint *ring.Epoch) (names []string) {
	for _, id := range m.withoutDataKey(ctx, m.opts.Metadata.Snapshot(), joint.Joining()) {
		names = append(names, m.opts.View.Name(id))
	}
	slices.Sort(names)
	return names
}

// withoutDataKey returns the candidates that must not be added unless an operator allows it, because they might store
// an encrypted cluster's data in plaintext. A cluster encrypts as soon as one member does. A candidate must report its
// key, so a silent one is among the result.
func (m *Manager) withoutDataKey(ctx context.Context, snap *metadata.Snapshot, candidates []ring.NodeID) []ring.NodeID {
	if len(candidates) == 0 {
		return nil
	}
	var members []ring.NodeID
	for _, member := range snap.Members() {
		members = append(members, member.ID)
	}
	if !slices.ContainsFunc(members, m.isKnownToEncrypt) {
		m.askForDataKeys(ctx, members)
	}
	if !slices.ContainsFunc(members, m.isKnownToEncrypt) {
		return nil
	}
	m.askForDataKeys(ctx, candidates)
	return slices.DeleteFunc(slices.Clone(candidates), m.isKnownToEncrypt)
}

// withoutPlaintextJoins removes from the automatic joins those that withoutDataKey forbids.
func (m *Manager) withoutPlaintextJoins(ctx context.Context, snap *metadata.Snapshot, joins []*pb.RingChange) []*pb.RingChange {
	var ids []ring.NodeID
	for _, c := range joins {
		ids = append(ids, ring.NodeID(c.GetNodeId()))
	}
	refused := m.withoutDataKey(ctx, snap, ids)
	for _, id := range refused {
		retrylog.Warn(m.opts.Logger, "a node cannot join this encrypted cluster automatically; restart it with --data-key",
			"node", m.opts.View.Name(id))
	}
	return slices.DeleteFunc(joins, func(c *pb.RingChange) bool { return slices.Contains(refused, ring.NodeID(c.GetNodeId())) })
}

func (m *Manager) isKnownToEncrypt(id ring.NodeID) bool {
	_, known := m.encryptingPeers.Load(id)
	return known || id == m.opts.Self && m.opts.HasDataKey
}

// askForDataKeys records which of the nodes encrypt. An answer stays true, because a node ID belongs to one data directory,
// whose encryption cannot be undone. A lost reply therefore does not make self-healing pass over a spare.
func (m *Manager) askForDataKeys(ctx context.Context, ids []ring.NodeID) {
	for id := range m.encryptingPeers.Range {
		if _, exists := m.opts.View.Node(id.(ring.NodeID)); !exists {
			m.encryptingPeers.Delete(id)
		}
	}
	unknown := slices.DeleteFunc(slices.Clone(ids), m.isKnownToEncrypt)
	for id, report := range m.opts.Peers.NodeReports(ctx, m.opts.View, unknown) {
		if report.GetSecurity().GetDataKeyFingerprint() != "" {
			m.encryptingPeers.Store(id, nil)
		}
	}
}
