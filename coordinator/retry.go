package coordinator

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/ring"
)

// Before a write that may be a retry creates a version, its coordinator makes a lookup: a quorum read in which
// each replica says whether it has received the request ID, and marks it. See docs/internals/retries.md.

// maxQuorumLookupTime limits how long a sloppy or weak write waits for one round of a lookup.
const maxQuorumLookupTime = time.Second

const refusedRetryAdvice = "; read the item, and if the write is still needed, send it with a new request ID"

// Reasons for refusing a retry. The refused attempt had no effect, but an earlier one may have had one.
var (
	// ErrRetryUnverifiable means that too many replicas may have forgotten the request ID.
	ErrRetryUnverifiable = errors.New("the item has newer writes, and its replicas cannot determine " +
		"whether another attempt of this write took effect" + refusedRetryAdvice)
	// ErrTooManyRetries means that too many replicas cannot mark another request ID.
	ErrTooManyRetries = errors.New("the item has had too many retried writes since its last " +
		"tombstone garbage collection" + refusedRetryAdvice)
)

// MissingMarksError is returned by Replicas.Write if WriteRequest.WantsMissingMarks is set. The replica has
// stored the state, but has marks that the state needs (see causal.State.MarksMissingFrom).
type MissingMarksError struct{ Marks []causal.RequestID }

// Error implements the error interface.
func (e *MissingMarksError) Error() string { return "the replica has seen a concurrent retry" }

// LookupRequest is the part of a read that asks about a write.
type LookupRequest struct {
	ID      causal.RequestID
	Attempt causal.Attempt
	Policy  causal.Policy
	// SkipMark is set in the lookup of a proof, for which the replica does not mark the ID.
	SkipMark bool
	// IsTouch is set if the write is a touch, whose ID a replica keeps only in its request log.
	IsTouch bool
}

// addLookup makes a lookup and stores its answer in req.
func (c *Coordinator) addLookup(ctx context.Context, req *PutRequest) error {
	got, err := c.lookUp(ctx, req)
	if err == nil {
		req.addAnswer(got.lookup, got.State)
	}
	return err
}

// addAnswer stores what replicas have said about the request ID, and their state.
func (r *PutRequest) addAnswer(answer causal.Lookup, state causal.State) {
	r.lookup, r.cachedPlacement = answer, nil
	switch {
	case r.TTLUpdate.IsTouch():
		r.setReadState(causal.MergeKeepingTouches(r.Policy, r.TTLUpdate.ReadState, state))
	case r.baseState != nil:
		r.baseState = new(causal.MergeKeepingTouches(r.Policy, *r.baseState, state))
	default:
		r.baseState = &state
	}
}

// lookUp asks a strict quorum about a write. If none answers, it asks only the replicas that the write itself
// needs, so that a retry is as available as a first attempt.
func (c *Coordinator) lookUp(ctx context.Context, req *PutRequest) (GetResult, error) {
	quorumLevel, writeLevel := lookupLevels(req.W, req.N)
	read := GetRequest{
		Item: req.Item, Group: req.Group, R: quorumLevel, Policy: req.Policy, Strict: true, Sync: req.Sync,
		lookup: &LookupRequest{ID: req.Write.RequestID, Attempt: req.Write.Attempt, Policy: req.Policy},
	}
	hasSecondChoice := !req.Strict || writeLevel != quorumLevel
	firstCtx := ctx
	if hasSecondChoice {
		var cancel context.CancelFunc
		firstCtx, cancel = withLookupTimeout(ctx, 2)
		defer cancel()
	}
	got, err := c.Get(firstCtx, read)
	if hasSecondChoice && errors.Is(err, ErrQuorum) && refusalIn(err) == nil && ctx.Err() == nil {
		read.R, read.Strict, read.avoid = writeLevel, req.Strict, got.silentNodes
		got, err = c.Get(ctx, read)
	}
	if refusal := refusalIn(err); refusal != nil {
		c.metrics.RecordRefusedRetry()
		return got, refusal
	}
	return got, err
}

// withLookupTimeout limits a lookup to maxQuorumLookupTime, and to the request's remaining time divided by parts.
func withLookupTimeout(ctx context.Context, parts time.Duration) (context.Context, context.CancelFunc) {
	timeout := maxQuorumLookupTime
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline)/parts)
	}
	return context.WithTimeout(ctx, timeout)
}

// lookupLevels returns the quorum at which a write at level w looks up its ID, and the lower of that and w.
func lookupLevels(w, n int) (quorumLevel, writeLevel int) {
	switch {
	case ring.IsLocal(w):
		return ring.LocalQuorum, w
	case ring.IsPerDatacenter(w):
		return w, w
	case includesMajority(w, n):
		return ring.Majority, ring.Majority
	}
	return ring.Majority, w
}

// refusalIn returns the reason for which a replica refused a failed lookup, or nil.
func refusalIn(err error) error {
	if q, ok := errors.AsType[*QuorumError](err); ok {
		for _, cause := range q.Causes {
			if cause.Err == ErrRetryUnverifiable || cause.Err == ErrTooManyRetries {
				return cause.Err
			}
		}
	}
	return nil
}

// lookupResult is the part of a GetResult that only a lookup has.
type lookupResult struct {
	lookup      causal.Lookup
	silentNodes []ring.NodeID // were asked, but failed or have not answered
}

// recordLookup notes a replica's answer to a lookup. A refusal becomes a failure, so the read asks another replica.
func (r *inflightGet) recordLookup(ev *event) {
	switch ev.reply.Lookup {
	case causal.LookupInconclusive:
		ev.err = ErrRetryUnverifiable
	case causal.LookupTooManyMarks:
		ev.err = ErrTooManyRetries
	default:
		r.lookups[ev.replica] = ev.reply.Lookup
	}
}

// combineLookups returns the answer of the replicas whose states are in the result.
func (r *inflightGet) combineLookups() (out lookupResult) {
	var answers []causal.Lookup
	for replica, answer := range r.lookups {
		node := r.candidates[replica].node
		if r.tally.IsPartOfResult(replica) {
			answers = append(answers, answer)
		} else if node != r.c.self {
			out.silentNodes = append(out.silentNodes, node)
		}
	}
	switch {
	case slices.Contains(answers, causal.LookupApplied):
		out.lookup = causal.LookupApplied
	case slices.Contains(answers, causal.LookupNone):
		out.lookup = causal.LookupInconclusive // a reply without an answer proves nothing
	case len(answers) > 0:
		out.lookup = causal.LookupUnseen
	}
	return out
}

// markSlow makes a sloppy quorum prefer fallbacks to the given nodes.
func (pl *placement) markSlow(nodes []ring.NodeID) {
	for _, node := range nodes {
		if i := slices.Index(pl.nodes, node); i >= 0 {
			pl.health[i] = max(pl.health[i], Slow)
		}
	}
}

// spreadMarks completes a write whose replicas have reported missing marks, by sending its state again with them.
// The context in the reply may evict their IDs, so every later quorum must include a replica that keeps them.
func (c *Coordinator) spreadMarks(ctx context.Context, req PutRequest, written PutResult, done func(PutResult, error)) {
	again := PutRequest{
		Item: req.Item, Group: req.Group, N: req.N, W: req.W, Policy: req.Policy, Strict: req.Strict, Sync: req.Sync,
		UnreachableNodes: req.UnreachableNodes, Write: causal.Write{Tombstone: true},
		baseState: new(written.State.WithMarks(written.missingMarks...)),
		lookup:    causal.LookupApplied, // no version is created
	}
	reply := func(_ PutResult, err error) {
		if err != nil {
			// Hide the cause's type. A replanned attempt would not know that this one has taken effect.
			err = &QuorumError{Op: req.Op(), Kind: ErrOutcomeUnknown, Count: written.Count, Err: errors.New(err.Error())}
		}
		done(written, err)
	}
	if err := c.createAndReplicate(ctx, again, 0, reply); err != nil {
		reply(PutResult{}, err)
	}
}
