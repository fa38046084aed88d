package metadata

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"sync"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

// collectVotes requests votes from the proposed members that have not granted one yet. Once all
// have, it commits the proposal, which bootstraps the cluster.
func (b *bootstrapper) collectVotes(ctx context.Context) error {
	var to []ring.NodeID
	members := b.proposedDoc.epoch.Base.Members()
	for _, n := range members {
		if !b.votesGranted[n.ID] {
			to = append(to, n.ID)
		}
	}
	replies, errs := b.broadcastStep(ctx, to, peerpb.Propose_STEP_VOTE)
	for i, id := range to {
		b.recordVote(ctx, id, replies[i], errs[i])
	}
	if len(b.votesGranted) < len(members) {
		return nil
	}
	_, err := b.meta.mergeDocument(ctx, b.proposedDoc)
	switch {
	case err == nil:
		b.proposalCommitted = true
		b.meta.log.Info("bootstrapped the cluster",
			"cluster", b.meta.opts.Cluster,
			"cluster_id", hex.EncodeToString(b.proposedDoc.wire.GetClusterId()), "members", len(members))
	case errors.Is(err, ErrConflict):
		b.meta.log.Warn("this node was added to another cluster during bootstrap", "error", err)
		return nil
	}
	return err
}

// recordVote processes one node's reply to a vote request.
func (b *bootstrapper) recordVote(ctx context.Context, id ring.NodeID, reply *peerpb.ProposeReply, err error) {
	switch votedFor := toNodeID(reply.GetVotedFor()); {
	case err != nil:
		b.setBootstrapStatus(fmt.Sprintf("collecting bootstrap votes: no vote from node %s: %v; "+
			"if this lasts, check its --host, --peer-addr or --peer-advertise, and the firewalls",
			b.candidateName(id), err))
	case reply.GetGranted():
		b.votesGranted[id] = true
	case votedFor == b.meta.opts.ID:
		// A delayed request made the voter vote for a proposal that this node has already
		// abandoned. Resend the cancellations to free the vote.
		delete(b.cancelAckedNodes, id)
		b.releaseVotes(ctx, []Candidate{{NodeAttributes: NodeAttributes{ID: id}}})
	case !votedFor.IsZero():
		b.setBootstrapStatus(fmt.Sprintf("collecting bootstrap votes: node %s voted for a different bootstrap node, %[2]s. Give all nodes the same first address in --join, then restart %[2]s. If %[2]s is permanently lost, empty the data directories of the nodes that voted for it",
			b.candidateName(id), b.candidateName(votedFor)))
	default:
		b.declinedNodes[id] = true
	}
}

// candidateName returns a node's display name. It checks gossip first, because the cluster metadata
// may not list the node yet.
func (b *bootstrapper) candidateName(id ring.NodeID) string {
	for _, c := range b.meta.opts.Peers.Candidates() {
		if c.ID == id && c.Name != "" {
			return c.Name
		}
	}
	return b.meta.Snapshot().NodeName(id)
}

// sendDecision sends the committed proposal to the members that have not acknowledged it yet. It
// returns true once all members have acknowledged it. It does nothing unless this process
// bootstrapped the cluster. If this node restarts, or a member stays down for long, the result
// spreads through gossip instead.
func (b *bootstrapper) sendDecision(ctx context.Context) (done bool) {
	if !b.proposalCommitted {
		return true
	}
	var to []ring.NodeID
	for _, n := range b.proposedDoc.epoch.Base.Members() {
		if n.ID != b.meta.opts.ID && !b.commitAckedNodes[n.ID] {
			to = append(to, n.ID)
		}
	}
	replies, errs := b.broadcastStep(ctx, to, peerpb.Propose_STEP_DECIDE)
	remaining := len(to)
	for i, id := range to {
		if errs[i] == nil && replies[i].GetGranted() {
			b.commitAckedNodes[id] = true
			remaining--
		}
	}
	return remaining == 0
}

// broadcastStep sends the current bootstrap proposal to each node and waits for all replies. step
// selects whether the message requests a vote or announces the commit.
func (b *bootstrapper) broadcastStep(
	ctx context.Context, to []ring.NodeID, step peerpb.Propose_Step,
) ([]*peerpb.ProposeReply, []error) {
	p := b.proposal
	req := &peerpb.Propose{
		Step: step, ProposalId: p.GetProposalId(), FounderId: p.GetFounderId(), Document: p.GetDocument(),
	}
	replies, errs := make([]*peerpb.ProposeReply, len(to)), make([]error, len(to))
	b.forEachNode(ctx, to, func(ctx context.Context, i int) {
		replies[i], errs[i] = b.sendBootstrapRequest(ctx, to[i], req)
	})
	return replies, errs
}

// forEachNode calls f concurrently for each node, with a timeout of callTimeout, and waits for all
// calls to return.
func (b *bootstrapper) forEachNode(ctx context.Context, to []ring.NodeID, f func(ctx context.Context, i int)) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	var wg sync.WaitGroup
	for i := range to {
		wg.Go(func() { f(ctx, i) })
	}
	wg.Wait()
}

// sendBootstrapRequest sends req to a peer, or handles it locally if the target is this node.
func (b *bootstrapper) sendBootstrapRequest(
	ctx context.Context, to ring.NodeID, req *peerpb.Propose,
) (*peerpb.ProposeReply, error) {
	if to == b.meta.opts.ID {
		return b.meta.HandleBootstrapRequest(ctx, to, req)
	}
	return b.meta.opts.Peers.Propose(ctx, to, req)
}
