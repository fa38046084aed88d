package coordinator

import (
	"context"
	"slices"
	"sync"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/delivery"
	"github.com/starling-db/starling/internal/protocol/register"
	"github.com/starling-db/starling/ring"
)

// Deliveries returns the tracker of the writes that this node coordinates. Writes are tracked only
// while the ring has several datacenters.
func (c *Coordinator) Deliveries() *delivery.Tracker { return &c.deliveries }

func beginDelivery(tracker *delivery.Tracker, epoch *ring.Epoch) delivery.Write {
	if !isMultiDatacenter(epoch) {
		return delivery.Write{}
	}
	return tracker.Begin()
}

// ownersToHint returns the owners that need a local hint when a put ends. A tracked write needs one
// even if a fallback took the owner's place, because this node cannot tell when a fallback delivers.
func (r *inflightPut) ownersToHint() []int {
	if !r.delivery.Tracked() {
		return r.tally.HintTargets()
	}
	if r.pl.selfIndex >= r.pl.numOwners {
		// This node is a fallback. Handoff may already have dropped the copy that a hint refers to.
		r.c.deliveries.RecordGap()
		return r.tally.HintTargets()
	}
	var owners []int
	for owner, write := range r.replicaWrites[:r.pl.numOwners] {
		if !write.acked {
			owners = append(owners, owner)
		}
	}
	return owners
}

// trackedProposal replaces proposalHints if writes are tracked. It also follows a proposal whose
// Paxos round fails, because a retry can find that it was chosen and acknowledge it without another
// accept.
type trackedProposal struct {
	c        *Coordinator
	item     causal.ItemKey
	pl       *placement
	accept   register.Message[causal.State]
	delivery delivery.Write

	mu        sync.Mutex // not needed after the last vote
	numVotes  int
	anyGrant  bool
	anyError  bool
	lackingAt []ring.NodeID // owners that are not known to hold this ballot or a higher one
}

// acceptObserver returns the observer of the votes on an accept message.
func (r *paxosRound) acceptObserver(item causal.ItemKey, m register.Message[causal.State]) voteObserver {
	write := beginDelivery(&r.c.deliveries, r.pl.epoch)
	if !write.Tracked() {
		return r.hints
	}
	return &trackedProposal{c: r.c, item: item, pl: r.pl, accept: m, delivery: write}
}

// observeVote implements voteObserver.
func (p *trackedProposal) observeVote(owner ring.NodeID, a register.Reply[causal.State], err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.numVotes++
	p.anyGrant = p.anyGrant || a.Granted
	p.anyError = p.anyError || err != nil
	if !a.Granted && a.Accepted.Compare(p.accept.Ballot) < 0 {
		p.lackingAt = append(p.lackingAt, owner)
	}
	if p.numVotes < p.pl.numOwners {
		return
	}
	rejectedByAll := !p.anyGrant && !p.anyError
	if rejectedByAll || len(p.lackingAt) == 0 {
		p.delivery.Settle()
		return
	}
	if p.c.beginRequest() != nil {
		return // the node is stopping, and the write stays unsettled
	}
	go func() {
		defer p.c.runningWork.Done()
		if !p.deliver() {
			p.c.deliveries.RecordGap()
		}
		p.delivery.Settle()
	}()
}

// deliver reports whether it could store the proposal, or a hint, for each owner that lacks it.
func (p *trackedProposal) deliver() bool {
	// A hint delivers the local replica's state, so that replica must hold the proposal first.
	if slices.Contains(p.lackingAt, p.c.self) && !p.copyTo(p.c.self) {
		return false
	}
	isOwner := slices.Contains(p.pl.nodes[:p.pl.numOwners], p.c.self)
	for _, owner := range p.lackingAt {
		switch {
		case owner == p.c.self:
		case isOwner:
			p.c.storeHint(p.item, owner, p.pl.epoch.Number)
		case !p.copyTo(owner):
			return false
		}
	}
	return true
}

// copyTo merges the proposal into a replica, as anti-entropy with an owner that accepted it would.
// It fails if no owner is known to have accepted, because the client may have been told so.
func (p *trackedProposal) copyTo(owner ring.NodeID) bool {
	if !p.anyGrant {
		return false
	}
	ctx, cancel := context.WithTimeout(p.c.closeCtx, lateReplyTimeout)
	defer cancel()
	state := p.accept.Value
	state.Floor = 0 // like a hint, the copy carries no watermarks
	state.PurgeLevel = 0
	err := p.c.writeAndWait(ctx, owner, WriteRequest{
		Item: p.item, Group: p.pl.group, Policy: causal.Linear, State: state, Sync: true, Epoch: p.pl.epoch.Number,
	})
	return err == nil
}
