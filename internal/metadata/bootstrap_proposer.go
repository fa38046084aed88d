package metadata

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

// maxAbandonedProposals limits the number of bootstrap proposals that this node may abandon. A
// proposal is abandoned only when the candidate members change.
const maxAbandonedProposals = 1024

// bootstrapper runs the proposer's side of cluster bootstrap. It proposes the initial cluster
// metadata, and commits the proposal once every proposed member has voted for it.
//
// The current proposal and the IDs of abandoned proposals are stored durably. To abandon a
// proposal, the proposer adds its ID to that list in a single write. Only then does the proposer
// tell voters that they may vote for another proposal. An abandoned proposal is never committed.
//
// Only the goroutine that runs Manager.Bootstrap accesses the fields, except for status.
type bootstrapper struct {
	meta   *Manager
	status atomic.Pointer[string] // see Manager.BootstrapStatus

	nextStatus string    // see setBootstrapStatus
	loggedAt   time.Time // when the status was last logged

	isFirstSeed bool // DNS has shown that this node is the first --join address

	proposal     *peerpb.Vote // this node's latest proposal, even if abandoned; nil if none
	proposedDoc  *Document    // the initial cluster metadata in proposal, decoded
	abandonedIDs [][]byte     // IDs of the proposals that this node has abandoned

	proposalCommitted bool                 // this node has committed the proposal since it started
	votesGranted      map[ring.NodeID]bool // nodes that voted for the active proposal
	commitAckedNodes  map[ring.NodeID]bool // nodes that know that the proposal was committed
	declinedNodes     map[ring.NodeID]bool // nodes with a different or no --bootstrap-expect
	cancelAckedNodes  map[ring.NodeID]bool // nodes that know of all abandoned proposals
}

// load initializes b, and reads the latest proposal and the abandoned proposal IDs from s.
func (b *bootstrapper) load(s Store) error {
	b.votesGranted, b.commitAckedNodes = make(map[ring.NodeID]bool), make(map[ring.NodeID]bool)
	b.declinedNodes, b.cancelAckedNodes = make(map[ring.NodeID]bool), make(map[ring.NodeID]bool)
	raw, err := s.Meta(abandonedProposalsMetaKey)
	if err != nil {
		return err
	}
	for id := range slices.Chunk(raw, proposalIDLen) {
		b.abandonedIDs = append(b.abandonedIDs, id)
	}
	if b.proposal, err = loadMessage[peerpb.Vote](s, bootstrapProposalMetaKey); err != nil || b.proposal == nil {
		return err
	}
	b.proposedDoc, err = DecodeDocument(b.proposal.GetDocument())
	return err
}

// hasActiveProposal reports whether a proposal exists and has not been abandoned.
func (b *bootstrapper) hasActiveProposal() bool {
	return b.proposal != nil && !slices.ContainsFunc(b.abandonedIDs, func(id []byte) bool {
		return bytes.Equal(id, b.proposal.GetProposalId())
	})
}

// proposedMembers returns the members of the active proposal, or nil if there is none.
func (b *bootstrapper) proposedMembers() []NodeAttributes {
	if !b.hasActiveProposal() {
		return nil
	}
	out := make([]NodeAttributes, 0, len(b.proposedDoc.epoch.Base.Members()))
	for _, m := range b.proposedDoc.epoch.Base.Members() {
		out = append(out, b.proposedDoc.attributesOf(m.ID))
	}
	return out
}

// abandonProposal durably abandons the active proposal and then tells the nodes that may have voted
// for it that they can vote for another proposal.
func (b *bootstrapper) abandonProposal(ctx context.Context) error {
	if len(b.abandonedIDs) >= maxAbandonedProposals {
		b.setBootstrapStatus(
			"too many failed bootstrap attempts; keep the other nodes running and restart this node with an empty data directory")
		return nil
	}
	list := append(slices.Clone(b.abandonedIDs), b.proposal.GetProposalId())
	if err := b.meta.opts.Store.SetMeta(abandonedProposalsMetaKey, bytes.Join(list, nil)); err != nil {
		return fmt.Errorf("failed to save %q: %w", abandonedProposalsMetaKey, err)
	}
	b.abandonedIDs = list
	clear(b.votesGranted)
	clear(b.cancelAckedNodes)
	b.releaseVotes(ctx, b.bootstrapView().candidates)
	return nil
}

// releaseVotes sends cancellations for all abandoned proposals to the candidates that have not
// acknowledged them yet, so that those nodes can vote for another proposal.
func (b *bootstrapper) releaseVotes(ctx context.Context, candidates []Candidate) {
	if len(b.abandonedIDs) == 0 {
		return
	}
	var to []ring.NodeID
	for _, c := range candidates {
		if !b.cancelAckedNodes[c.ID] && !c.Bootstrapped {
			to = append(to, c.ID)
		}
	}
	done := make([]bool, len(to))
	b.forEachNode(ctx, to, func(ctx context.Context, i int) {
		done[i] = true
		for _, id := range b.abandonedIDs {
			reply, err := b.sendBootstrapRequest(ctx, to[i],
				&peerpb.Propose{Step: peerpb.Propose_STEP_CANCEL, ProposalId: id, FounderId: b.meta.opts.ID[:]})
			done[i] = done[i] && err == nil && reply.GetGranted()
		}
	})
	for i, id := range to {
		b.cancelAckedNodes[id] = done[i]
	}
}
