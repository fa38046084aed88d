package metadata

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/base/retrylog"
	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// maxSendDecisionAttempts limits how many times the bootstrap node sends the committed bootstrap
// proposal to unresponsive members. Giving up is safe, because members also learn the result
// through gossip.
const maxSendDecisionAttempts = 40

// Bootstrap creates a new cluster, or waits until MergeRemote receives an existing cluster's
// metadata. It returns nil once this node belongs to a cluster. Before returning, the bootstrap
// node also sends the committed proposal to the other members.
//
// If ctx ends first, Bootstrap returns ctx.Err(). Any other error, such as a store failure, is
// fatal. Bootstrap must be called only once.
func (m *Manager) Bootstrap(ctx context.Context) error {
	ticker := time.NewTicker(m.opts.BootstrapInterval)
	defer ticker.Stop()
	for attempts := 0; ; {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-ticker.C:
		}
		if !m.Snapshot().Bootstrapped() {
			if err := m.bootstrap.advanceBootstrap(ctx); err != nil {
				return fmt.Errorf("failed to bootstrap cluster %q: %w", m.opts.Cluster, err)
			}
		}
		if m.Snapshot().Bootstrapped() { // advanceBootstrap may just have created the cluster
			if attempts++; m.bootstrap.sendDecision(ctx) || attempts >= maxSendDecisionAttempts {
				return nil
			}
		}
	}
}

// advanceBootstrap chooses and performs the next action toward creating the cluster: waiting,
// proposing the initial members, collecting votes or abandoning a proposal. It returns only errors
// that a retry cannot fix.
func (b *bootstrapper) advanceBootstrap(ctx context.Context) error {
	s := b.bootstrapView()
	if seed := b.meta.opts.FirstSeed; seed != nil && s.awaitsBootstrapNode() && seed.IsSelf(ctx) {
		b.isFirstSeed, s.isBootstrapNode = true, true
	}
	next, members, status := s.plan()
	b.setBootstrapStatus(status)
	defer b.publishStatus(s.awaitsBootstrapNode())
	switch next {
	case stepAbandon:
		return b.abandonProposal(ctx)
	case stepPropose:
		return b.propose(ctx, members)
	case stepCollectVotes:
		return b.collectVotes(ctx)
	}
	if len(s.declinedNodes) > 0 {
		clear(b.declinedNodes) // ask for their votes again; they may have restarted with other flags
	}
	b.releaseVotes(ctx, s.candidates)
	return nil
}

// bootstrapView gathers the options, discovered nodes and proposal that determine this node's next
// action toward creating the cluster.
func (b *bootstrapper) bootstrapView() bootstrapView {
	o := &b.meta.opts
	s := bootstrapView{
		self: o.ID, isBootstrapNode: o.IsBootstrapNode || b.isFirstSeed, expectedMembers: o.ExpectedMembers,
		autoJoin: o.AutoJoin, hasSeeds: o.HasSeeds, hasClusterID: o.ClusterID != [16]byte{},
		declinedNodes: b.declinedNodes, proposedMembers: b.proposedMembers(),
	}
	s.candidates = slices.DeleteFunc(slices.Clone(b.meta.opts.Peers.Candidates()), func(c Candidate) bool {
		return c.ID == b.meta.opts.ID
	})
	s.candidates = append(s.candidates, Candidate{NodeAttributes: b.meta.Self()})
	return s
}

// setBootstrapStatus sets the status that the current step publishes when it ends. A later call in the same
// step knows more, and replaces it.
func (b *bootstrapper) setBootstrapStatus(status string) { b.nextStatus = status }

// publishStatus records the status for BootstrapStatus. It logs a new status, and rarely an unchanged one.
func (b *bootstrapper) publishStatus(awaitsBootstrapNode bool) {
	if b.meta.Snapshot().Bootstrapped() {
		return
	}
	status := b.nextStatus
	if explain := b.meta.opts.ExplainWait; explain != nil {
		if text := explain(awaitsBootstrapNode); text != "" {
			status += "; " + text
		}
	}
	if prev := b.status.Swap(&status); prev == nil || *prev != status || time.Since(b.loggedAt) >= retrylog.Interval {
		// retrylog also limits a status that alternates, as it does while gossip finds and loses a node.
		retrylog.Info(b.meta.log, "the node is not in a cluster yet", "cluster", b.meta.opts.Cluster, "state", status)
		b.loggedAt = time.Now()
	}
}

// propose creates and persists a proposal for the given members, and then requests their votes.
func (b *bootstrapper) propose(ctx context.Context, members []Candidate) error {
	if b.meta.Self().Name == "" {
		return errors.New("this node's name and other attributes have not been set")
	}
	id := make([]byte, proposalIDLen)
	if _, err := io.ReadFull(b.meta.opts.Rand, id); err != nil {
		return fmt.Errorf("failed to generate a proposal id: %w", err)
	}
	doc, err := b.newCluster(members)
	if err == nil && b.meta.opts.CheckBootstrap != nil {
		err = b.meta.opts.CheckBootstrap(members)
	}
	if err != nil {
		b.setBootstrapStatus("cannot bootstrap the cluster: " + err.Error())
		return nil
	}
	p := &peerpb.Vote{ProposalId: id, FounderId: b.meta.opts.ID[:], Document: doc.Bytes()}
	if err := b.meta.saveMessage(bootstrapProposalMetaKey, p); err != nil {
		return err
	}
	b.proposal, b.proposedDoc, b.votesGranted = p, doc, make(map[ring.NodeID]bool)
	return b.collectVotes(ctx)
}

// tlsRequiredClusterIDSuffix ends the ID of every new cluster. In a cluster without it, nodes of release
// 0.8 accept plaintext from public addresses.
const tlsRequiredClusterIDSuffix = "\x00grd"

// newCluster builds the initial metadata of a cluster with the given members and a new ID.
func (b *bootstrapper) newCluster(members []Candidate) (*Document, error) {
	wire := &peerpb.ClusterDocument{
		Name: b.meta.opts.Cluster, ClusterId: make([]byte, clusterIDLen),
		Nodes: make(map[string]*peerpb.NodeAttributes),
	}
	if _, err := io.ReadFull(b.meta.opts.Rand, wire.ClusterId); err != nil {
		return nil, fmt.Errorf("failed to generate a cluster id: %w", err)
	}
	copy(wire.ClusterId[clusterIDLen-len(tlsRequiredClusterIDSuffix):], tlsRequiredClusterIDSuffix)
	in := ring.PlanInput{Partitions: b.meta.opts.Partitions, Replicas: min(MaxReplicas, len(members))}
	for _, c := range members {
		in.Members = append(in.Members, ring.Member{ID: c.ID, Zone: c.Zone, Weight: 1})
		wire.Nodes[hex.EncodeToString(c.ID[:])] = c.NodeAttributes.Proto()
	}
	layout, err := ring.Plan(in)
	if err != nil {
		return nil, fmt.Errorf("failed to plan the ring: %w", err)
	}
	wire.Epochs = map[uint64][]byte{0: ring.AppendEpoch(nil, ring.Genesis(layout))}
	bucket, err := normalizeBucket(&pb.Bucket{Name: DefaultBucket}, len(members))
	if err != nil {
		return nil, err
	}
	h, err := b.meta.opts.Clock.NowAfter(causal.HLC(0))
	if err != nil {
		return nil, err
	}
	bucket.Id, bucket.CreatedHlc, bucket.AlteredHlc = BucketID(DefaultBucket, 1), uint64(h), uint64(h)
	wire.Buckets = map[string]*peerpb.BucketEntry{DefaultBucket: {Bucket: bucket, Generation: 1}}
	return newDocument(wire)
}
