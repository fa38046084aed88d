package handoff

import (
	"context"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/node/cluster"
	"github.com/starling-db/starling/node/peers"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// HintCounter counts the hints that this node and all others hold.
type HintCounter struct {
	view        *cluster.View
	peers       *peers.Peers
	local       *storage.HintStore
	isReceiving func() bool
}

// NewHintCounter returns a HintCounter. isReceiving implements IsReceiving.
func NewHintCounter(view *cluster.View, p *peers.Peers, local *storage.HintStore, isReceiving func() bool) *HintCounter {
	return &HintCounter{view: view, peers: p, local: local, isReceiving: isReceiving}
}

// IsReceiving reports whether an item is on its way to this node.
func (c *HintCounter) IsReceiving() bool { return c.isReceiving() }

// CountHints returns the number of hints per target, and whether every live node has answered.
func (c *HintCounter) CountHints(ctx context.Context) (byTarget map[ring.NodeID]uint64, complete bool) {
	byTarget = make(map[ring.NodeID]uint64)
	for _, s := range c.local.Stats() {
		byTarget[ring.NodeID(s.Target)] = uint64(s.Items)
	}
	answered := map[ring.NodeID]bool{c.view.Self(): true}
	req := &peerpb.PeerRequest{Body: &peerpb.PeerRequest_ListHints{ListHints: &peerpb.ListHints{}}}
	c.peers.Broadcast(ctx, c.view, req, func(id ring.NodeID, reply *peerpb.PeerReply) {
		answered[id] = true
		for _, h := range reply.GetListHints().GetHints() {
			var target ring.NodeID
			copy(target[:], h.GetTargetId())
			byTarget[target] += h.GetItems()
		}
	})
	for _, id := range c.view.Snapshot().DataHolders() {
		if !answered[id] && c.view.Alive(id) {
			return byTarget, false
		}
	}
	return byTarget, true
}
