package coordinator

import (
	"context"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/register"
	"github.com/starling-db/starling/ring"
)

// owner holds a node's Paxos acceptor state for items in linearizable buckets.
type owner struct {
	registers map[string]*register.Register[causal.State]
	asked     map[register.Kind]int
	// on is called for each message before the node handles it. It returns the delay of the answer.
	on func(register.Message[causal.State]) (back time.Duration)
}

// vote implements Replicas.Vote.
func (n *fakeNode) vote(ctx context.Context, id ring.NodeID, req *VoteRequest, done func(register.Answer[causal.State], error)) {
	n.messages.running.Go(func() {
		ctx, cancel := deadline(ctx)
		defer cancel()
		to := n.c.nodes[id]
		err := to.reach(ctx)
		if err == nil {
			err = to.fence(req.Epoch, req.Item, req.Group)
		}
		if err != nil {
			done(register.Answer[causal.State]{}, err)
			return
		}
		answer, back := to.answer(req)
		if err := travel(ctx, back); err != nil {
			done(register.Answer[causal.State]{}, err)
			return
		}
		done(answer, nil)
	})
}

// answer applies a Paxos message to the item's register, and returns the reply and its delay.
func (n *fakeNode) answer(req *VoteRequest) (a register.Answer[causal.State], back time.Duration) {
	n.mu.Lock()
	on := n.owner.on
	n.mu.Unlock()
	if on != nil {
		back = on(req.Message)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	o := &n.owner
	if o.registers == nil {
		o.registers, o.asked = map[string]*register.Register[causal.State]{}, map[register.Kind]int{}
	}
	r, ok := o.registers[queueKey(req.Item)]
	if !ok {
		r = new(register.Register[causal.State])
		o.registers[queueKey(req.Item)] = r
	}
	o.asked[req.Kind]++
	a.Granted = true
	switch req.Kind {
	case register.Prepare:
		a.Granted = r.Prepare(req.Ballot, 0)
	case register.Accept:
		value, err := causal.DecodeState(causal.AppendState(nil, req.Value))
		if err != nil || len(value.Versions) != 1 || value.Versions[0].Paxos.Ballot != req.Ballot {
			n.c.t.Errorf("an owner is to accept %+v at ballot %v: %v", req.Value, req.Ballot, err)
		}
		a.Granted = r.Accept(req.Ballot, value, 0)
	}
	a.Register = *r
	return a, back
}

// counts returns the number of messages of the given kind that the node has handled.
func (n *fakeNode) counts(kind register.Kind) int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.owner.asked[kind]
}

// when installs a hook that runs before each Paxos message and returns the delay of the reply.
func (n *fakeNode) when(on func(register.Message[causal.State]) time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.owner.on = on
}

// set configures the faults injected into messages sent to n.
func (n *fakeNode) set(delay time.Duration, down, silent bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.delay, n.down, n.silent = delay, down, silent
}
