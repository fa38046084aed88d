package metadata

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

// proposalIDLen is the length of a bootstrap proposal ID in bytes.
const proposalIDLen = 16

// ErrBootstrapRejected means that a bootstrap request is malformed or not permitted.
var ErrBootstrapRejected = errors.New("bootstrap request rejected")

// bootstrapVoter holds the state that determines a node's reply to a bootstrap request. Its methods
// are pure: handle computes the result, and the caller persists it.
type bootstrapVoter struct {
	self            ring.NodeID
	cluster         string    // the configured cluster name
	expectedMembers int       // number of initial members (--bootstrap-expect)
	doc             *Document // this node's current cluster metadata
	// hasClusterID is true if the data directory belongs to a cluster, even if the metadata is
	// lost.
	hasClusterID bool
	vote         *peerpb.Vote // the proposal that this node has voted for, or nil
}

// voteResult is a node's decision on a bootstrap request. Before replying, the caller must persist
// the vote field if it has changed, and merge docToAdopt if it is not nil.
type voteResult struct {
	granted    bool         // whether the voter agrees to the request
	votedFor   ring.NodeID  // the competing proposer that holds this node's vote, or zero
	vote       *peerpb.Vote // the node's vote after the request, or nil if it has none
	docToAdopt *Document    // the new cluster's metadata, if the proposal was committed
}

// handle computes the reply to one bootstrap request (vote, decide or cancel). Once a node has
// voted for a proposal, it cannot vote for another until the proposer cancels that proposal. If two
// proposers compete, at most one can therefore collect all votes.
func (v bootstrapVoter) handle(from ring.NodeID, p *peerpb.Propose) (voteResult, error) {
	result := voteResult{vote: v.vote}
	if len(p.GetProposalId()) != proposalIDLen {
		return result, fmt.Errorf("%w: the proposal id is %d bytes long, but must be %d bytes",
			ErrBootstrapRejected, len(p.GetProposalId()), proposalIDLen)
	}
	if !bytes.Equal(p.GetFounderId(), from[:]) {
		return result, fmt.Errorf(
			"%w: the proposal names node %x as the bootstrap node, but was sent by a different node",
			ErrBootstrapRejected, p.GetFounderId())
	}
	hasOurVote := v.vote != nil && bytes.Equal(v.vote.GetProposalId(), p.GetProposalId()) &&
		bytes.Equal(v.vote.GetFounderId(), from[:])
	switch p.GetStep() {
	case peerpb.Propose_STEP_CANCEL:
		if hasOurVote && !v.doc.Bootstrapped() {
			result.vote = nil
		}
		result.granted = true // canceling succeeds even if this node never voted for the proposal
		return result, nil
	case peerpb.Propose_STEP_VOTE, peerpb.Propose_STEP_DECIDE:
	default:
		return result, fmt.Errorf("%w: unknown step %d", ErrBootstrapRejected, p.GetStep())
	}
	d, err := v.decodeProposal(p)
	switch {
	case err != nil:
		return result, err
	case v.doc.Bootstrapped():
		if !bytes.Equal(v.doc.wire.GetClusterId(), d.wire.GetClusterId()) {
			return result, fmt.Errorf("%w: this node already belongs to cluster %x",
				ErrBootstrapRejected, v.doc.wire.GetClusterId())
		}
		result.granted = true
		return result, nil
	case p.GetStep() == peerpb.Propose_STEP_VOTE:
		return v.onVote(result, hasOurVote, p, d)
	}
	return v.onDecide(result, hasOurVote, p, d)
}

// onVote handles a request to vote for proposal p, which carries the initial cluster metadata d.
// hasOurVote is true if this node has already voted for p.
func (v bootstrapVoter) onVote(result voteResult, hasOurVote bool, p *peerpb.Propose, d *Document) (voteResult, error) {
	switch {
	case v.hasClusterID:
		return result, fmt.Errorf("%w: this node's data directory already belongs to a cluster", ErrBootstrapRejected)
	case hasOurVote && !bytes.Equal(p.GetDocument(), v.vote.GetDocument()):
		return result, fmt.Errorf("%w: this node has already received a different bootstrap proposal with the same id",
			ErrBootstrapRejected)
	case hasOurVote:
		result.granted = true
	case v.vote != nil:
		result.votedFor = toNodeID(v.vote.GetFounderId())
	case v.expectedMembers == len(d.epoch.Base.Members()):
		result.granted = true
		result.vote = &peerpb.Vote{
			ProposalId: p.GetProposalId(), FounderId: p.GetFounderId(), Document: p.GetDocument(),
		}
	}
	return result, nil
}

// onDecide handles the announcement that proposal p was committed. This node adopts the proposed
// cluster metadata d only if it voted for p (hasOurVote).
func (v bootstrapVoter) onDecide(
	result voteResult, hasOurVote bool, p *peerpb.Propose, d *Document,
) (voteResult, error) {
	switch {
	case !hasOurVote:
		return result, fmt.Errorf("%w: this node did not vote for the committed proposal", ErrBootstrapRejected)
	case !bytes.Equal(p.GetDocument(), v.vote.GetDocument()):
		return result, fmt.Errorf("%w: the committed proposal differs from the one that this node voted for",
			ErrBootstrapRejected)
	}
	result.granted, result.docToAdopt = true, d
	return result, nil
}

// decodeProposal decodes the proposed cluster metadata. It checks that the metadata has the
// configured cluster name, is at epoch 0 and lists this node as a member.
func (v bootstrapVoter) decodeProposal(p *peerpb.Propose) (*Document, error) {
	d, err := DecodeDocument(p.GetDocument())
	switch {
	case err != nil:
		return nil, err
	case d.wire.GetName() != v.cluster:
		return nil, &ConflictError{"cluster name", fmt.Sprintf("%q", v.cluster), fmt.Sprintf("%q", d.wire.GetName())}
	case !d.Bootstrapped() || d.epoch.Number != 0 || d.epoch.Joint():
		return nil, fmt.Errorf("%w: the metadata does not describe a new cluster", ErrBootstrapRejected)
	case !d.HasMember(v.self):
		return nil, fmt.Errorf("%w: %w", ErrBootstrapRejected, ErrNotMember)
	}
	return d, nil
}

// HandleBootstrapRequest handles a bootstrap request from a peer or from this node. It persists a
// vote before reporting it as granted.
func (m *Manager) HandleBootstrapRequest(
	ctx context.Context, from ring.NodeID, p *peerpb.Propose,
) (*peerpb.ProposeReply, error) {
	release, err := workers.Acquire(ctx, m.stateLock)
	if err != nil {
		return nil, err
	}
	v := bootstrapVoter{
		self: m.opts.ID, cluster: m.opts.Cluster, expectedMembers: m.opts.ExpectedMembers,
		hasClusterID: m.opts.ClusterID != [16]byte{},
		doc:          m.current.Load().doc, vote: m.bootstrapVote,
	}
	r, err := v.handle(from, p)
	if err == nil && r.vote != m.bootstrapVote {
		if err = m.saveMessage(bootstrapVoteMetaKey, r.vote); err == nil {
			m.bootstrapVote = r.vote
		}
	}
	release()
	if err == nil && r.docToAdopt != nil {
		_, err = m.mergeDocument(ctx, r.docToAdopt)
	}
	if err != nil {
		return nil, err
	}
	reply := &peerpb.ProposeReply{Granted: r.granted}
	if !r.votedFor.IsZero() {
		reply.VotedFor = r.votedFor[:]
	}
	return reply, nil
}

func nodeIDs(list [][]byte) []ring.NodeID {
	out := make([]ring.NodeID, len(list))
	for i, b := range list {
		out[i] = toNodeID(b)
	}
	return out
}

// toNodeID converts b to a node ID. It returns the zero ID if b has the wrong length.
func toNodeID(b []byte) (id ring.NodeID) {
	if len(b) == len(id) {
		copy(id[:], b)
	}
	return id
}
