package coordinator

import (
	"cmp"
	"context"
	"errors"
	"math/bits"
	"sync"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/register"
	"github.com/starling-db/starling/ring"
)

// relayPlan maps the replica index of each owner that receives a state through a relay to that of the relay.
type relayPlan map[int]int

// numTargets returns the number of owners to which a replica relays the state.
func (p relayPlan) numTargets(replica int) (n int) {
	for _, relay := range p {
		if relay == replica {
			n++
		}
	}
	return n
}

// planRelays arranges for a state to be sent to each remote datacenter only once, to the owner with the
// lowest latency there. Owners that are local, unhealthy or out of space take no part.
func (c *Coordinator) planRelays(pl *placement) relayPlan {
	if !isMultiDatacenter(pl.epoch) {
		return nil
	}
	distance := c.datacenterDistanceFunc(pl.epoch)
	relayByDC := make(map[string]int) // maps a datacenter name to the replica index of its relay
	var remote []int
	for replica, id := range pl.owners() {
		if replica == pl.selfIndex || pl.health[replica] != Up || pl.full.Has(replica) || distance(id) == 0 {
			continue
		}
		remote = append(remote, replica)
		name, _ := pl.epoch.DatacenterOf(id)
		if best, ok := relayByDC[name]; !ok || c.cluster.Latency(id) < c.cluster.Latency(pl.nodes[best]) {
			relayByDC[name] = replica
		}
	}
	via := make(relayPlan)
	for _, replica := range remote {
		name, _ := pl.epoch.DatacenterOf(pl.nodes[replica])
		if relayByDC[name] != replica {
			via[replica] = relayByDC[name]
		}
	}
	return via
}

// relayTimeout returns how long a relay may take before the message is also sent directly.
func (c *Coordinator) relayTimeout(epoch *ring.Epoch, relay ring.NodeID) time.Duration {
	return c.slowWriteThreshold/2 + c.crossDCAllowance(epoch, relay)
}

// relayWrite is like Replicas.Write, but sends the write as a relayedMessage through req.RelayVia.
func (c *Coordinator) relayWrite(
	ctx context.Context, to ring.NodeID, req WriteRequest, timeout time.Duration, done func(error),
) {
	w := &relayedMessage[error]{c: c, ctx: ctx, size: int64(req.State.Size())} // the reply is nil or ErrConfirmed
	w.done = func(confirmation, err error) { done(cmp.Or(err, confirmation)) }
	w.send = func(via ring.NodeID, replied func(confirmation, err error)) {
		req := req
		req.RelayVia = via
		c.replicas.Write(ctx, to, req, func(err error) {
			if err == ErrConfirmed {
				replied(err, nil)
			} else {
				replied(nil, err)
			}
		})
	}
	w.start(req.RelayVia, timeout)
}

// errRelayedProposalUnanswered replaces a CannotAcceptProposalError that covers only one of two copies.
var errRelayedProposalUnanswered = errors.New("the owner cannot store the proposal, but may have stored a relayed copy")

// relayProposal is like Replicas.Vote, but sends an accept message as a relayedMessage. The owner may
// receive it twice, which is safe because accepting is idempotent.
func (c *Coordinator) relayProposal(
	ctx context.Context, to, relay ring.NodeID, req *VoteRequest, timeout time.Duration,
	done func(register.Reply[causal.State], error),
) {
	var relayedCopyRejected atomic.Bool
	w := &relayedMessage[register.Reply[causal.State]]{c: c, ctx: ctx, size: int64(len(req.EncodedValue)), done: done}
	w.send = func(via ring.NodeID, replied func(register.Reply[causal.State], error)) {
		req := *req
		req.RelayVia = via
		c.replicas.Vote(ctx, to, &req, func(a register.Reply[causal.State], err error) {
			// If all owners return this error, the client is told that its write had no effect. The error
			// must therefore hold for both copies.
			if _, rejected := errors.AsType[*CannotAcceptProposalError](err); rejected {
				if !via.IsZero() {
					relayedCopyRejected.Store(true)
				} else if !relayedCopyRejected.Load() {
					err = errRelayedProposalUnanswered
				}
			}
			replied(a, err)
		})
	}
	w.start(relay, timeout)
}

// relayedMessage is a message that another owner relays to its receiver. It is also sent directly if
// the relay fails or is slow. done receives the first reply from either path. Only the direct path can
// report a failure, because an error on the relayed path may concern the relay rather than the receiver.
type relayedMessage[Reply any] struct {
	c   *Coordinator
	ctx context.Context
	// send sends one copy of the message, directly if via is zero.
	send  func(via ring.NodeID, replied func(Reply, error))
	size  int64       // the share of Coordinator.relayBacklog
	timer *time.Timer // triggers the direct copy if the relay is slow

	mu         sync.Mutex
	sentDirect bool
	done       func(Reply, error) // nil after it has been called
}

func (w *relayedMessage[Reply]) start(relay ring.NodeID, timeout time.Duration) {
	w.c.relayBacklog.Add(w.size)
	w.mu.Lock()
	w.timer = time.AfterFunc(timeout, func() { w.onTimeout(timeout) })
	w.mu.Unlock()
	w.send(relay, func(reply Reply, err error) {
		if err == nil {
			w.finish(reply, nil)
			return
		}
		w.sendDirect()
	})
}

// A congestion window doubles with each round trip. A relay therefore gets one more timeout for each
// doubling of the backlog from minRelayBacklog bytes, up to maxExtraRelayTimeouts.
const (
	minRelayBacklog       = 32 << 10
	maxExtraRelayTimeouts = 4
)

// onTimeout sends the message directly, but first waits longer if a backlog explains the delay. Direct
// copies would only add to that backlog.
func (w *relayedMessage[Reply]) onTimeout(timeout time.Duration) {
	doublings := bits.Len64(uint64(w.c.relayBacklog.Load() / minRelayBacklog))
	extra := timeout * time.Duration(min(doublings, maxExtraRelayTimeouts))
	if deadline, ok := w.ctx.Deadline(); ok {
		extra = min(extra, time.Until(deadline)/2) // leave time for the direct write
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.done != nil {
		w.timer = time.AfterFunc(extra, w.sendDirect)
	}
}

// sendDirect sends the state directly to the receiver, at most once.
func (w *relayedMessage[Reply]) sendDirect() {
	w.mu.Lock()
	skip := w.sentDirect || w.done == nil
	w.sentDirect = true
	w.mu.Unlock()
	if skip {
		return
	}
	if err := w.ctx.Err(); err != nil {
		var none Reply
		w.finish(none, err)
		return
	}
	w.send(ring.NodeID{}, w.finish)
}

// finish reports the outcome to the caller. Only the first call has an effect.
func (w *relayedMessage[Reply]) finish(reply Reply, err error) {
	w.mu.Lock()
	done := w.done
	w.done = nil
	w.timer.Stop()
	w.mu.Unlock()
	if done != nil {
		w.c.relayBacklog.Add(-w.size)
		done(reply, err)
	}
}
