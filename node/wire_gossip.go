package node

import (
	"context"

	"github.com/starling-db/starling/internal/membership"
)

// openGossip starts gossip, which makes this node visible to its peers.
func (n *Node) openGossip(ctx context.Context, l *listeners, undo *cleanupStack) error {
	members, err := membership.New(ctx, membership.Options{
		ID: n.id, Local: n.status, Cluster: n.cfg.Cluster, AdvertiseAddr: l.gossipAdvertise,
		Transport: l.gossip, TLS: n.tls.peers,
		DropPacketsUntilKeys: true, Seeds: n.cfg.Join, Roster: n.view, TooOld: releaseGuard{n}.isTooOld,
		Table: n.gossipTable, Detector: n.failureDetector, Logger: n.log, Now: n.opts.Now,
	})
	if err != nil {
		return err
	}
	undo.add(members.Close)
	n.membership = members
	if n.opts.GossipTransport != nil {
		n.addrs.Gossip = members.Addr()
	}
	return nil
}
