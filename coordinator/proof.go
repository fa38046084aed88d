package coordinator

import (
	"context"
	"errors"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/ring"
)

// An attempt without a valid promise proves with a lookup that its call is still open (see causal.Proof). This file
// makes that lookup for one write or for a batch, and proof_rounds.go decides which nodes to ask.

// ErrUnproven means that an attempt can neither find another attempt of its write nor rule out that one has been
// acknowledged. The refused attempt had no effect.
var ErrUnproven = errors.New("too few nodes can confirm that no other attempt of this write has succeeded; " +
	"send it again with the same request ID and a promise (expires_ms or Starling-Promise), or once more nodes answer")

// Prove shows that no attempt of req was acknowledged before the call to Prove, so the caller must already have fixed
// the write's effect. If Prove finds the write instead, it returns the state of a replica that has received it.
// If it can do neither, it returns ErrUnproven.
func (c *Coordinator) Prove(ctx context.Context, req *PutRequest) (found *causal.State, _ error) {
	return c.prove(ctx, req, false)
}

// proveTimestamp lets req use the timestamp h, or makes it a duplicate of the attempt that it finds.
func (c *Coordinator) proveTimestamp(ctx context.Context, req *PutRequest, h causal.HLC, replacesCopy bool) error {
	found, err := c.prove(ctx, req, replacesCopy)
	if found != nil {
		req.addAnswer(causal.LookupApplied, *found)
	} else {
		req.Write.Proof.Timestamp, req.cachedPlacement = h, nil
	}
	return err
}

// prove implements Prove. If replacesCopy is set, replicas have rejected the timestamp of the coordinator's own copy
// of the write. Finding that copy is then no answer.
func (c *Coordinator) prove(ctx context.Context, req *PutRequest, replacesCopy bool) (*causal.State, error) {
	for req.Write.Proof.Promise != causal.OnlyPromised && ctx.Err() == nil {
		pl := c.itemPlacement(req.Item, req.Group, nil)
		plan := pl.planProof(req.W, req.Strict, isFreshUndeclared(&req.Write.Proof, c.clock.WallTime()))
		tallies := []proofTally{{plan: plan, ignoresCopies: replacesCopy}}
		failures := c.askForProofs(ctx, tallies, func(node ring.NodeID, _ []int, done func([]LookupReply, error)) {
			c.lookUpOn(ctx, node, req, pl, false, func(reply ReadReply, err error) {
				done([]LookupReply{{reply.Lookup, reply.StillStreaming}}, err)
			})
		})
		if t := &tallies[0]; t.isRuledOut() {
			return nil, nil
		} else if !t.foundOn.IsZero() {
			if found := c.fetchAttempt(ctx, t.foundOn, req, pl); found != nil {
				return found, nil
			}
		}
		if !slices.ContainsFunc(failures, func(err error) bool { return c.refreshEpochForReplan(ctx, pl.epoch.Number, err) }) {
			break
		}
	}
	c.metrics.RecordRefusedRetry()
	return nil, ErrUnproven
}

// lookUpOn asks one node whether it has received req.
func (c *Coordinator) lookUpOn(
	ctx context.Context, node ring.NodeID, req *PutRequest, pl *placement, wantsState bool, done func(ReadReply, error),
) {
	read, counter := ReadRequest{Item: req.Item, Group: pl.group, Epoch: pl.epoch.Number}, req.Write.Counter
	if counter == nil {
		read.DigestOnly = !wantsState
		// A node of 0.8 marks the ID anyway, but it answers a suspected retry even if it has no room for that.
		read.Lookup = &LookupRequest{
			ID: req.Write.RequestID, Attempt: causal.SuspectedRetry, Policy: req.Policy, SkipMark: true,
			IsTouch: req.TTLUpdate.IsTouch(),
		}
	}
	c.replicas.Read(c.messageContext(ctx), node, read, func(reply ReadReply, err error) {
		if counter != nil { // a reset is recorded as a tally, and not as a request ID
			if reply.Lookup = causal.LookupUnseen; reply.State.HasTally(counter.Tally) {
				reply.Lookup = causal.LookupApplied
			}
		}
		done(reply, err)
	})
}

// fetchAttempt returns the state of a node that has received req, or nil if it no longer has it or does not answer.
func (c *Coordinator) fetchAttempt(ctx context.Context, node ring.NodeID, req *PutRequest, pl *placement) *causal.State {
	ctx, cancel := withLookupTimeout(ctx, 2)
	defer cancel()
	answer := make(chan *causal.State, 1)
	c.lookUpOn(ctx, node, req, pl, true, func(reply ReadReply, err error) {
		if err != nil || reply.Lookup != causal.LookupApplied {
			answer <- nil
		} else {
			answer <- new(reply.State.WithoutWatermarks()) // those of a fallback are not valid
		}
	})
	select {
	case state := <-answer:
		return state
	case <-ctx.Done():
		return nil
	}
}

// MajorityHas reports whether a majority of the owners confirms, before ctx ends, that it has received req.
func (c *Coordinator) MajorityHas(ctx context.Context, req *PutRequest) bool {
	pl := c.itemPlacement(req.Item, req.Group, nil)
	if pl.epoch.Joint() {
		return false // the owners of both layouts would have to be counted
	}
	answers, numAsked, numWithWrite := make(chan bool, pl.numOwners), 0, 0
	for i, owner := range pl.owners() {
		if pl.health[i] != Down {
			numAsked++
			c.lookUpOn(ctx, owner, req, pl, false, func(reply ReadReply, err error) {
				answers <- err == nil && reply.Lookup == causal.LookupApplied
			})
		}
	}
	for ; numAsked > 0 && numWithWrite <= pl.n/2; numAsked-- {
		select {
		case hasWrite := <-answers:
			if hasWrite {
				numWithWrite++
			}
		case <-ctx.Done():
			return false
		}
	}
	return numWithWrite > pl.n/2
}

// ProveBatch is Prove for the writes of req with the given indexes, with one message for each node. It reports for each
// index whether the write is proven, and then sets its Proof.Timestamp. The other writes must take the single path.
func (c *Coordinator) ProveBatch(ctx context.Context, req PutBatchRequest, indexes []int) (proven []bool) {
	proven = make([]bool, len(indexes))
	placer := c.newBatchPlacer(BatchSettings{Bucket: req.Bucket, Group: req.Group, Policy: req.Policy})
	if placer == nil || req.Policy == causal.Linear {
		return proven
	}
	// All timestamps are fixed before the time is read and the first node is asked.
	fixedAt := c.clock.Peek()
	now, tallies := c.clock.WallTime(), make([]proofTally, len(indexes))
	type planKey struct {
		placement int
		isFresh   bool
	}
	plans := map[planKey]*proofPlan{}
	for i, at := range indexes {
		w := &req.Writes[at]
		key := planKey{placer.placementIndexFor(ring.TokenOf(w.Item.Bucket, w.Item.Partition)), isFreshUndeclared(&w.Write.Proof, now)}
		if pl := placer.placements[key.placement]; plans[key] == nil && placer.canBatch(pl) {
			plans[key] = pl.planProof(req.W, req.Strict, key.isFresh)
		}
		if w.Write.Proof.Promise != causal.OnlyPromised {
			tallies[i].plan = plans[key]
		}
	}
	c.askForProofs(ctx, tallies, func(node ring.NodeID, asked []int, done func([]LookupReply, error)) {
		writes := make([]*BatchWrite, len(asked))
		for i, tally := range asked {
			writes[i] = &req.Writes[indexes[tally]]
		}
		c.batchReplicas.LookUpBatch(c.messageContext(ctx), node, placer.settings, writes, done)
	})
	for i, at := range indexes {
		if proven[i] = tallies[i].isRuledOut(); proven[i] {
			w := &req.Writes[at].Write
			w.Proof.Timestamp = max(fixedAt, w.Context.MaxHLC(), causal.NewHLC(w.RequestID.Millis(), 0)).Next()
		}
	}
	return proven
}
