package coordinator

import (
	"context"
	"errors"
	"iter"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/ring"
)

// ErrDeleteAmbiguous means that a retried or late delete cannot tell whether a value precedes it.
var ErrDeleteAmbiguous = errors.New("the item was written at about the time of this delete, and nodes that do not " +
	"answer may have completed another attempt" + refusedRetryAdvice)

// LookUpEverywhere asks all nodes that can acknowledge a write about its request ID. A quorum of the owners does
// not suffice for a sloppy or weak write. The result is one of these:
//
//   - causal.LookupUnseen: fewer than W nodes can have the write, so no attempt has been acknowledged.
//   - causal.LookupApplied: every majority of the owners knows the write.
//   - causal.LookupInconclusive: neither is certain.
func (c *Coordinator) LookUpEverywhere(ctx context.Context, req *PutRequest) causal.Lookup {
	pl := c.itemPlacement(req.Item, req.Group, nil)
	w := pl.epoch.SmallestQuorum(pl.group, req.W)
	mayHave, ownersWithWrite := pl.numOwners, 0
	// A fallback deletes its copy once the owner has it, so the owners must be asked afterward.
	if !req.Strict && !ring.IsPerDatacenter(req.W) {
		mayHave = len(pl.nodes)
		for answer := range c.lookUpAt(ctx, req, pl, pl.numOwners, len(pl.nodes)) {
			if answer == causal.LookupUnseen {
				mayHave--
			}
		}
	}
	for answer := range c.lookUpAt(ctx, req, pl, 0, pl.numOwners) {
		switch answer {
		case causal.LookupUnseen:
			if mayHave--; mayHave < w {
				return answer
			}
		case causal.LookupApplied:
			if ownersWithWrite++; 2*ownersWithWrite >= pl.numOwners {
				return answer
			}
		}
	}
	return causal.LookupInconclusive
}

// lookUpAt asks the live nodes in pl.nodes[from:to] at once, and yields the answers that arrive within a third of
// the remaining time.
func (c *Coordinator) lookUpAt(ctx context.Context, req *PutRequest, pl *placement, from, to int) iter.Seq[causal.Lookup] {
	read := ReadRequest{
		Item: req.Item, Group: pl.group, DigestOnly: true, Epoch: pl.epoch.Number,
		// A replica answers a suspected retry even if it has no room for a mark.
		Lookup: &LookupRequest{req.Write.RequestID, causal.SuspectedRetry, req.Policy},
	}
	return func(yield func(causal.Lookup) bool) {
		ctx, cancel := withLookupTimeout(ctx, 3)
		defer cancel()
		answers, numAsked := make(chan event, to-from), 0
		for i := from; i < to; i++ {
			if pl.health[i] != Down {
				numAsked++
				c.replicas.Read(c.messageContext(ctx), pl.nodes[i], read, func(reply ReadReply, err error) {
					answers <- event{reply: reply, err: err}
				})
			}
		}
		for range numAsked {
			select {
			case a := <-answers:
				if a.err == nil && !yield(a.reply.Lookup) {
					return
				}
			case <-ctx.Done():
				return
			}
		}
	}
}
