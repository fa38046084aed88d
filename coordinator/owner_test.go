package coordinator

import (
	"context"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/register"
	"github.com/starling-db/starling/ring"
)

// fakeAcceptor holds a node's Paxos acceptor state for items in linearizable buckets.
type fakeAcceptor struct {
	registers     map[string]*register.Register[causal.State]
	messageCounts map[register.Kind]int
	// onMessage is called for each message before the node handles it. It returns the delay of the answer.
	onMessage func(register.Message[causal.State]) (back time.Duration)
}

// vote implements Replicas.Vote.
func (n *fakeNode) vote(ctx context.Context, id ring.NodeID, req *VoteRequest, done func(register.Answer[causal.State], error)) {
	n.messages.running.Go(func() {
		ctx, cancel := enforceDeadline(ctx)
		defer cancel()
		to := n.c.nodes[id]
		err := to.simulateDelivery(ctx)
		if err == nil {
			err = to.checkItemEpoch(req.Epoch, req.Item, req.Group)
		}
		if err != nil {
			done(register.Answer[causal.State]{}, err)
			return
		}
		answer, back := to.handleVote(req)
		if err := simulateLatency(ctx, back); err != nil {
			done(register.Answer[causal.State]{}, err)
			return
		}
		done(answer, nil)
	})
}

// handleVote applies a Paxos message to the item's register, and returns the reply and its delay.
func (n *fakeNode) handleVote(req *VoteRequest) (a register.Answer[causal.State], back time.Duration) {
	n.mu.Lock()
	on := n.owner.onMessage
	n.mu.Unlock()
	if on != nil {
		back = on(req.Message)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	o := &n.owner
	if o.registers == nil {
		o.registers, o.messageCounts = map[string]*register.Register[causal.State]{}, map[register.Kind]int{}
	}
	r, ok := o.registers[queueKey(req.Item)]
	if !ok {
		r = new(register.Register[causal.State])
		o.registers[queueKey(req.Item)] = r
	}
	o.messageCounts[req.Kind]++
	a.Granted = true
	switch req.Kind {
	case register.Prepare:
		a.Granted = r.Prepare(req.Ballot, 0)
	case register.Accept:
		value, err := causal.DecodeState(causal.AppendState(nil, req.Value))
		if err != nil || len(value.Versions) != 1 || value.Versions[0].Paxos.Ballot != req.Ballot {
			n.c.t.Errorf("invalid proposal %+v at ballot %v: %v", req.Value, req.Ballot, err)
		}
		a.Granted = r.Accept(req.Ballot, value, 0)
	}
	a.Register = *r
	return a, back
}

// messageCount returns the number of messages of the given kind that the node has handled.
func (n *fakeNode) messageCount(kind register.Kind) int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.owner.messageCounts[kind]
}

// setVoteHook installs a hook that runs before each Paxos message and returns the delay of the reply.
func (n *fakeNode) setVoteHook(on func(register.Message[causal.State]) time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.owner.onMessage = on
}

// setFaults configures the faults injected into messages sent to n.
func (n *fakeNode) setFaults(delay time.Duration, down, silent bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.delay, n.down, n.silent = delay, down, silent
}
