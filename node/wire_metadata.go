package node

import (
	"context"
	"errors"
	"net"

	"github.com/starling-db/starling/antientropy/gc"
	"github.com/starling-db/starling/antientropy/watermark"
	"github.com/starling-db/starling/internal/membership"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/metadata/propagation"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/node/cluster"
	"github.com/starling-db/starling/node/security"
	"github.com/starling-db/starling/ring"
)

// openMetadata creates the failure detector, the cluster metadata manager and the view of the
// cluster that combines them with gossip.
func (n *Node) openMetadata(ctx context.Context, l *listeners, undo *cleanupStack) error {
	n.failureDetector = membership.NewDetector(membership.DetectorOptions{
		Self: n.id, Now: n.opts.Now, SlowReplyThreshold: 4 * n.cfg.SlowReplica,
	})
	n.gossipTable = membership.NewTable()
	seed := &metadata.SeedResolver{
		Resolver: net.DefaultResolver, ExpectedMembers: n.cfg.BootstrapExpect, JoinAddrs: n.cfg.Join,
		GossipAddr: l.electionAddr(n.cfg.Join),
	}
	manager, err := metadata.New(metadata.Options{
		ID: n.id, Cluster: n.cfg.Cluster, ClusterID: n.store.Identity().ClusterID,
		ExpectedMembers: n.cfg.BootstrapExpect, AutoJoin: n.cfg.AutoJoin, Tables: n.opts.Tables,
		HasSeeds: len(n.cfg.Join) > 0, IsBootstrapNode: seed.IsSelfAtStartup(ctx), FirstSeed: seed,
		Partitions: n.cfg.Partitions, Store: n.store, Clock: n.clockGuard, Rand: n.opts.Rand, Logger: n.log,
		Peers: metadataPeers{n}, Data: localData{n.watermarkGuard, n.bucketReaper},
		ClockConfirmed: func() bool { return n.status.ClockConfirmed() }, // n.status is created later
		OnDeclaredLost: fence{n}.onDeclaredLost,
		ExplainWait:    n.explainWait,
		CheckBootstrap: func(members []metadata.Candidate) error { return security.ValidateBootstrap(n.cfg, members) },
	})
	if err != nil {
		return err
	}
	undo.add(func() error { manager.Close(); return nil })
	n.metadataManager = manager
	n.view = cluster.NewView(cluster.Options{
		Self: n.id, Metadata: n.metadataManager, Gossip: n.gossipTable, Detector: n.failureDetector,
		Hedge: n.cfg.Hedge, MonotonicNow: n.opts.Elapsed,
	})
	return nil
}

// localData implements metadata.LocalData. The watermark guard supplies PrepareEpochChange, and the
// bucket reaper supplies IsBucketDeleted.
type localData struct {
	*watermark.Guard
	*gc.BucketReaper
}

// metadataPeers connects the metadata manager and the metadata fetcher to the other nodes. It looks
// up Node.peers on each call, because the peer client needs the metadata to find addresses and is
// therefore created later.
type metadataPeers struct{ n *Node }

func (p metadataPeers) Alive(id ring.NodeID) bool { return p.n.view.Alive(id) }

// Candidates returns the nodes that are alive according to gossip. It includes the nodes of a cluster that is too
// old, so that no second cluster forms beside it.
func (p metadataPeers) Candidates() []metadata.Candidate {
	var out []metadata.Candidate
	for _, peer := range p.n.gossipTable.Nodes() {
		bootstrapped := len(peer.Meta.GetClusterId()) > 0
		if peer.State == membership.Alive || peer.TooOld && bootstrapped {
			out = append(out, metadata.Candidate{
				NodeAttributes: metadata.NodeAttributesFromProto(peer.Meta.GetAttributes()),
				Bootstrapped:   bootstrapped,
			})
		}
	}
	return out
}

func (p metadataPeers) PushState(
	ctx context.Context, to ring.NodeID, req *peerpb.PushState,
) (*peerpb.PushStateReply, error) {
	reply, err := p.n.peers.Call(ctx, to, &peerpb.PeerRequest{Body: &peerpb.PeerRequest_PushState{PushState: req}})
	return reply.GetPushState(), err
}

// Propose sends a step of the vote by which nodes form a new cluster.
func (p metadataPeers) Propose(ctx context.Context, to ring.NodeID, req *peerpb.Propose) (*peerpb.ProposeReply, error) {
	reply, err := p.n.peers.Call(ctx, to, &peerpb.PeerRequest{Body: &peerpb.PeerRequest_Propose{Propose: req}})
	return reply.GetPropose(), err
}

// openMetadataFetcher creates the component that fetches the cluster metadata from peers whose
// gossiped metadata hash differs from this node's.
func (n *Node) openMetadataFetcher() {
	n.metadataFetcher = propagation.New(propagation.Options{
		Source: metadataPeers{n}, Rand: n.jitterRand, Logger: n.log,
	})
	n.peers.SetMetadataFetcher(n.metadataFetcher)
}

// Fingerprint returns the hash of this node's cluster metadata.
func (p metadataPeers) Fingerprint() uint64 { return p.n.metadataManager.Fingerprint() }

// Peers returns the metadata fingerprints that live nodes publish through gossip.
func (p metadataPeers) Peers() []propagation.Peer {
	nodes := p.n.gossipTable.Nodes()
	peers := make([]propagation.Peer, 0, len(nodes))
	for _, s := range nodes {
		if s.State == membership.Alive {
			peers = append(peers, propagation.Peer{
				ID: s.ID, Fingerprint: s.Meta.GetDocument(), Epoch: s.Meta.GetEpoch(),
			})
		}
	}
	return peers
}

func (p metadataPeers) Fetch(ctx context.Context, id ring.NodeID) error {
	err := p.n.peers.PullMetadataBulk(ctx, id)
	if errors.Is(err, metadata.ErrNotMember) {
		return nil // the peer's metadata does not include this node, so there is nothing to merge
	}
	return err
}
