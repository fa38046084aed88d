package client

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/limit/adaptive"
	"github.com/starling-db/starling/internal/protocol/leafhash"
	"github.com/starling-db/starling/internal/transport/wire"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// This file implements client-coordinated reads, called "direct reads" in the code. A Client that
// has the ring coordinates most Get calls itself. It requests the item from one owner and digests
// from R-1 others. If all digests match, the result is the same as a quorum read's, with two fewer
// messages and one fewer hop. In every other case the Client falls back to a server-coordinated
// get, so it never has to reconcile replicas itself. A Merkle leaf hash may replace a digest (see package
// leafhash). See docs/internals/read-path.md.

// fieldDirectRead is the SessionRequest field number of a client-coordinated read.
const fieldDirectRead protowire.Number = 6

// defaultDirectReadWait is how long a client-coordinated read waits for the owners before it considers
// falling back to a server-coordinated get. Once the Client has measured the typical latency, it
// uses the hedge delay instead.
const defaultDirectReadWait = 100 * time.Millisecond

// directReader performs a Client's client-coordinated reads. Its circuit breaker suspends them
// while too many fail.
type directReader struct {
	client      *Client
	breaker     directReadBreaker
	leafBreaker leafhash.Breaker
}

// directRead holds the state of one client-coordinated read, in which the Client requests the item
// from one owner and digests from the others.
type directRead struct {
	client   *Client
	bucket   string
	conflict Conflict
	request  *pb.OwnRequest // the fields that all calls share
	// value is the reply that has the item, and latestOwnerClock the highest time in any reply.
	value            *pb.OwnReply
	latestOwnerClock causal.HLC
	// calls holds the requests of the current round. Unless value is set, the first is for the item. The
	// others are for digests.
	calls       []directReadCall
	inlineCalls [2]directReadCall // inline storage for calls in the common case
	waiter      callWaiter
	// limiterOutcome is the result to report to the adaptive concurrency limiter.
	limiterOutcome adaptive.Outcome
	// lateOwnerAddr is the address of an owner that did not respond in time. If the read falls back
	// to a server-coordinated get, that owner is tried last.
	lateOwnerAddr string
}

// directReadCall is the request that a client-coordinated read sends to one owner.
type directReadCall struct {
	sessionCall
	owner      *ownerCandidate
	endpoint   *endpoint
	digestOnly bool
}

// ownerCandidate is a candidate replica for a client-coordinated read.
type ownerCandidate struct {
	id ring.NodeID
	nodeRoute
	endpoint *endpoint
	// slow is true if the node is slow or has failed recently (see endpoint.shouldAvoid).
	slow      bool
	allowance time.Duration // grows with the distance of the owner's datacenter
}

// get attempts a client-coordinated read. If the caller must fall back to a
// server-coordinated get, it returns nil and updates op with the remaining time and the node to
// avoid.
//
// With a reply, it returns the bucket's conflict policy. The Client's copy of that policy is current,
// because a policy never changes, and the owners refuse the read if the bucket now has another ID.
func (d *directReader) get(
	ctx context.Context, bucket string, key Key, o *callOptions, op *callSpec,
) (*pb.GetResponse, Conflict) {
	c := d.client
	start := time.Now()
	if op.optionErr != nil || ctx.Err() != nil {
		return nil, 0
	}
	r := d.prepareRead(bucket, key, o, start)
	if r == nil {
		return nil, 0
	}
	deadline := c.opts.callDeadline(ctx, op.timeout, start)
	limiter := c.limiterFor(c.discovery.allowance(op.target))
	slot, err := limiter.TryAcquire()
	if err != nil { // at the concurrency limit: wait for a slot
		waitCtx, cancel := context.WithDeadline(ctx, deadline)
		slot, err = limiter.Acquire(waitCtx)
		cancel()
		start = time.Now()
	}
	if err == nil {
		reply := r.run(ctx, start, deadline, &d.leafBreaker)
		slot.Release(r.limiterOutcome)
		if reply != nil {
			c.retryBudget.recordSuccess()
			c.hedges.budget.Earn(c.hedges.maxHedgeFraction)
			d.breaker.onSuccess()
			c.metrics.directReads.Add(1)
			if onAttempt := c.opts.tracer.Attempt; onAttempt != nil {
				onAttempt(ctx, TracedAttempt{Addr: r.calls[0].endpoint.addr, Began: start, Took: time.Since(start)})
			}
			return reply, r.conflict
		}
		d.breaker.onFailure(time.Now())
	}
	op.target.avoidAddr, op.timeout = r.lateOwnerAddr, max(time.Until(deadline), 1)
	return nil, 0
}

// prepareRead prepares a client-coordinated read. It returns nil if the get must be coordinated
// by a server.
func (d *directReader) prepareRead(bucket string, key Key, o *callOptions, now time.Time) *directRead {
	c := d.client
	t := c.discovery.topology.Load()
	b, known := t.buckets[cmp.Or(bucket, defaultBucket)]
	if !known || t.epoch == nil || o.explain || !d.breaker.allow(now) {
		return nil
	}
	group, p := t.epoch.Column(b.id, b.group), t.epoch.PartitionOf(ring.TokenOf(b.id, key.Partition))
	ids := t.epoch.Owners(p, group)
	need := o.r.requiredOwners(b.defaultReadLevel, len(ids))
	if need == 0 || t.epoch.Moves(p, group) {
		return nil
	}
	var buf [ring.MaxReplicas]ownerCandidate
	owners, numLocal := buf[:0], 0
	for _, id := range ids {
		if row, known := t.nodesByID[id]; known && row.liveness == rankAlive {
			allowance := t.allowanceBetween(c.opts.datacenter, row.datacenter)
			owners = append(owners, ownerCandidate{id: id, nodeRoute: row, allowance: allowance})
			if c.opts.datacenter == "" || c.opts.datacenter == row.datacenter {
				numLocal++
			}
		}
	}
	if owners = c.pool.directReadOwners(owners, c.opts.datacenter, bucket, now); len(owners) < need {
		return nil
	}
	d.orderOwners(owners, need, numLocal)
	r := &directRead{client: c, bucket: bucket, conflict: b.conflict, request: &pb.OwnRequest{
		Bucket: bucket, Key: key.proto(), R: o.r.proto(),
		Epoch: t.epoch.Number, Column: uint32(group), BucketId: b.id, Owners: uint32(need),
		WantsLeafHash: need > 1 && areNearby(owners[:need], c.opts.datacenter) && d.leafBreaker.Allow(b.id),
	}}
	r.prepareCalls(owners[:need])
	return r
}

// areNearby reports whether all owners are in one datacenter, which is the client's if that is known.
// Otherwise the second round after a leaf hash would take longer than the disk read that the hash saves.
func areNearby(owners []ownerCandidate, datacenter string) bool {
	datacenter = cmp.Or(datacenter, owners[0].datacenter)
	return !slices.ContainsFunc(owners, func(o ownerCandidate) bool { return o.datacenter != datacenter })
}

// prepareCalls encodes one call for each owner.
func (r *directRead) prepareCalls(owners []ownerCandidate) {
	r.calls, r.waiter.done = r.inlineCalls[:0], make(chan struct{}, len(owners))
	r.waiter.remaining.Store(int32(len(owners)))
	for i := range owners {
		owner := &owners[i]
		r.request.NodeId, r.request.DigestOnly = owner.id[:], i > 0 || r.value != nil
		r.calls = append(r.calls, directReadCall{owner: owner, endpoint: owner.endpoint, digestOnly: r.request.DigestOnly})
		r.calls[i].encode(fieldDirectRead, r.request, wire.Size(r.request))
	}
	for i := range r.calls {
		r.calls[i].waiter = &r.waiter
	}
}

// orderOwners sorts owners in place. The read then asks owners[0] for the item, and the following
// owners for digests. need is the number of owners to ask, and numLocal is the number of live
// owners in the client's datacenter.
//
// Normally, a given item is always requested from the same owner, so the other owners need not
// cache its value. That owner is the first of the nearest owners in preference list order, which
// caches the value anyway to coordinate its writes. If an owner is unhealthy or need is 1, the
// choice is round-robin instead, so that a hot key does not overload one node.
func (d *directReader) orderOwners(owners []ownerCandidate, need, numLocal int) {
	c := d.client
	slices.SortStableFunc(owners, byProximity(c.opts.datacenter))
	numTied := 1
	for numTied < len(owners) && byProximity(c.opts.datacenter)(owners[0], owners[numTied]) == 0 {
		numTied++
	}
	offset := 0
	if need == 1 || numTied < numLocal {
		offset = int(c.discovery.roundRobin.Add(1) % uint64(numTied))
	}
	valueOwner := owners[offset]
	copy(owners[1:], owners[:offset])
	owners[0] = valueOwner
	slices.SortStableFunc(owners[1:], byProximity(valueOwner.datacenter))
}

// byProximity returns a comparison function that orders owners in the given datacenter first, then
// remote owners from near to far, then slow ones. If datacenter is empty, all owners count as local.
func byProximity(datacenter string) func(a, b ownerCandidate) int {
	distance := func(o *ownerCandidate) int {
		switch {
		case o.slow:
			return 2
		case datacenter != "" && o.datacenter != datacenter:
			return 1
		}
		return 0
	}
	return func(a, b ownerCandidate) int {
		return cmp.Or(distance(&a)-distance(&b), cmp.Compare(a.allowance, b.allowance))
	}
}

// requiredOwners returns the number of owners that a read at level l must contact. def is the
// bucket's default level. The result is 0 if the Client cannot coordinate the read itself: either
// the level cannot be satisfied, or it counts replicas per datacenter, like LocalQuorum.
func (l Level) requiredOwners(def Level, owners int) int {
	switch {
	case l == Default && def == Default:
		return 0
	case l == Default:
		return min(def, Level(owners)).requiredOwners(def, owners)
	case l == Quorum:
		return owners/2 + 1
	case l == All:
		return owners
	case l < 0 || int(l) > owners:
		return 0
	}
	return int(l)
}
