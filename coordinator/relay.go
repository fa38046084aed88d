package coordinator

import (
	"context"
	"math/bits"
	"sync"
	"time"

	"github.com/starling-db/starling/coordinator/quorum"
	"github.com/starling-db/starling/ring"
)

// planRelays arranges for the state to be sent to each remote datacenter only once. It maps each
// relayed replica to its relay, the owner with the lowest latency in the same datacenter. Writes
// within the local datacenter are sent directly. So are small states, for which a relay message
// would save little.
func (r *inflightPut) planRelays(sends []quorum.Send) map[int]int {
	if !isMultiDatacenter(r.pl.epoch) || r.localWrite.State.Size() < minRelayBytes {
		return nil
	}
	distance := r.c.datacenterDistanceFunc(r.pl.epoch)
	relayByDC := make(map[string]int) // maps a datacenter name to the replica index of its relay
	var remote []int
	for _, s := range sends {
		id := r.pl.nodes[s.Replica]
		if s.Owner != s.Replica || s.Replica == r.pl.selfIndex || r.pl.health[s.Replica] != Up || distance(id) == 0 {
			continue
		}
		remote = append(remote, s.Replica)
		name, _ := r.pl.epoch.DatacenterOf(id)
		if best, ok := relayByDC[name]; !ok || r.c.cluster.Latency(id) < r.c.cluster.Latency(r.pl.nodes[best]) {
			relayByDC[name] = s.Replica
		}
	}
	via := make(map[int]int)
	for _, replica := range remote {
		name, _ := r.pl.epoch.DatacenterOf(r.pl.nodes[replica])
		if relayByDC[name] != replica {
			via[replica] = relayByDC[name]
		}
	}
	return via
}

// relayedWrite is a write that another owner relays to its receiver. It is also sent directly if
// the relay fails or is slow.
type relayedWrite struct {
	c     *Coordinator
	ctx   context.Context
	to    ring.NodeID
	req   WriteRequest
	size  int64       // the share of Coordinator.relayBacklog
	timer *time.Timer // triggers the direct write if the relay is slow

	mu         sync.Mutex
	sentDirect bool
	done       func(error) // nil after it has been called
}

// relay is like Replicas.Write, but sends the write through the owner req.RelayVia. If that fails
// or takes longer than timeout, relay also sends the write directly. done receives the first
// acknowledgment from either path. Only the direct path can report a failure, because an error on
// the relayed path may concern the relaying owner rather than the receiver.
func (c *Coordinator) relay(
	ctx context.Context, to ring.NodeID, req WriteRequest, timeout time.Duration, done func(error),
) {
	w := &relayedWrite{c: c, ctx: ctx, to: to, req: req, done: done}
	w.size = int64(req.State.Size())
	c.relayBacklog.Add(w.size)
	w.mu.Lock()
	w.timer = time.AfterFunc(timeout, func() { w.onTimeout(timeout) })
	w.mu.Unlock()
	c.replicas.Write(ctx, to, req, func(err error) {
		if err == nil {
			w.finish(nil)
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

// onTimeout sends the write directly, but first waits longer if a backlog explains the delay. Direct
// copies would only add to that backlog.
func (w *relayedWrite) onTimeout(timeout time.Duration) {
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
func (w *relayedWrite) sendDirect() {
	w.mu.Lock()
	skip := w.sentDirect || w.done == nil
	w.sentDirect = true
	w.mu.Unlock()
	if skip {
		return
	}
	if err := w.ctx.Err(); err != nil {
		w.finish(err)
		return
	}
	req := w.req
	req.RelayVia = ring.NodeID{}
	w.c.replicas.Write(w.ctx, w.to, req, w.finish)
}

// finish reports the write's outcome to the caller. Only the first call has an effect.
func (w *relayedWrite) finish(err error) {
	w.mu.Lock()
	done := w.done
	w.done = nil
	w.timer.Stop()
	w.mu.Unlock()
	if done != nil {
		w.c.relayBacklog.Add(-w.size)
		done(err)
	}
}
