package node

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/transport"
	"github.com/starling-db/starling/ring"
)

// servedMetaKey names the record that a node stores before it first serves with this release.
const servedMetaKey = "node/served"

const upgradePaths = "either upgrade all nodes to " + metadata.OldestPeerRelease + " first, one at a time, " +
	"or stop all nodes, upgrade them and start them again"

// releaseGuard keeps a node apart from peers that are too old (see metadata.NodeAttributes.TooOld), which would
// ignore settings and drop fields that they do not know.
//
// The node exchanges only gossip with such a peer, and counts it as dead. The peer is thus on the other side of a
// network partition, which every protocol tolerates. In addition, a node does not begin to serve with this
// release while such a member is running. That stops a rolling upgrade at its first node, which can still go back.
type releaseGuard struct{ n *Node }

// disabled is true in tests that give the node the role of an earlier release.
func (g releaseGuard) disabled() bool { return g.n.opts.EarlierVersion != "" }

// isTooOld implements membership.Options.TooOld.
func (g releaseGuard) isTooOld(meta *peerpb.GossipMeta) bool {
	return !g.disabled() && metadata.NodeAttributesFromProto(meta.GetAttributes()).TooOld()
}

// FeatureLevel implements transport.Releases.
func (g releaseGuard) FeatureLevel() uint32 {
	if g.disabled() {
		return 0
	}
	return metadata.CurrentFeatureLevel
}

// CheckPeer implements transport.Releases.
//
// The handshakes of 0.7 and 0.8 are alike, and have no level, so the peer's version must be known from elsewhere.
// The stored one serves until gossip has found the peer. If gossip then contradicts it, onGossipUpdate closes the
// connections.
func (g releaseGuard) CheckPeer(id transport.NodeID, level uint32) error {
	if level >= metadata.BaseFeatureLevel || g.disabled() {
		return nil
	}
	a, known := g.n.metadataManager.Snapshot().Nodes[id]
	if peer, gossiped := g.n.gossipTable.Node(id); gossiped {
		a, known = metadata.NodeAttributesFromProto(peer.Meta.GetAttributes()), true
	}
	switch {
	case !known:
		return fmt.Errorf("node %s does not know the release of node %s yet, because gossip has not found it",
			g.n.cfg.Name, ring.NodeID(id))
	case a.TooOld():
		return fmt.Errorf("node %s last reported version %s, and node %s needs release %s or later",
			a.Name, a.Version, g.n.cfg.Name, metadata.OldestPeerRelease)
	}
	return nil
}

// obstacle describes the running peers that match and are too old, or returns "" if there are none.
func (g releaseGuard) obstacle(match func(ring.NodeID) bool) string {
	var peers []string
	for _, peer := range g.n.gossipTable.Nodes() {
		if a := peer.Meta.GetAttributes(); peer.TooOld && match(peer.ID) {
			peers = append(peers, fmt.Sprintf("%s (%s)", a.GetName(), a.GetVersion()))
		}
	}
	if len(peers) == 0 {
		return ""
	}
	slices.Sort(peers)
	return fmt.Sprintf("this release cannot run beside nodes older than %s, and found %s; %s",
		metadata.OldestPeerRelease, strings.Join(peers, ", "), upgradePaths)
}

// load reports whether the node has served with this release. It must precede metadata.Manager.SetSelf, which
// replaces the version of the previous process.
func (g releaseGuard) load() (served bool, err error) {
	record, err := g.n.store.Meta(servedMetaKey)
	if err != nil || record == nil {
		return false, err
	}
	if g.n.metadataManager.Self().TooOld() {
		// The node has been downgraded since, so the other members probably have too.
		return false, g.n.store.SetMeta(servedMetaKey, nil)
	}
	return true, nil
}

// awaitMembers blocks until no running member is too old, or ctx is done. It reports whether it had to wait.
// Members that are down do not count, and neither do spares.
func (g releaseGuard) awaitMembers(ctx context.Context) (waited bool) {
	for !g.n.hasServed {
		reason := g.obstacle(g.n.metadataManager.Snapshot().IsMember)
		if reason == "" {
			break
		}
		waited = true
		g.n.status.SetNotServing(reason)
		if !workers.Sleep(ctx, startupPollInterval) {
			break
		}
	}
	return waited
}

// pass waits like awaitMembers, and then commits the node, its data directory and its cluster to this release.
// Until then, the node stores no items: it refuses requests for data, and afterFormatUpgrade holds its jobs back.
func (g releaseGuard) pass(ctx context.Context) error {
	g.awaitMembers(ctx)
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := g.n.store.UpgradeFormat(); err != nil || g.disabled() {
		return err
	}
	if err := g.n.metadataManager.RequireBaseFeatureLevel(ctx); err != nil {
		return err
	}
	if g.n.hasServed {
		return nil
	}
	return g.n.store.SetMeta(servedMetaKey, []byte{1})
}
