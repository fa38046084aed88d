package coordinator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/base/backoff"
	"github.com/starling-db/starling/internal/protocol/sessiontoken"
	"github.com/starling-db/starling/ring"
)

// This file implements reads and writes with session guarantees, for all conflict policies except
// causal.Linear. A session token records the versions that a client session has read or written.
// Callers must first advance this node's clock to Token.MaxObservedHLC. See
// docs/internals/session-guarantees.md.

// ErrSessionBehind means that the reachable replicas may lack a version that the session has
// observed. Nothing was written.
var ErrSessionBehind = errors.New("no reachable replica is known to have the session's earlier reads and writes")

// sessionSearchBackoff is the delay between polls of the replicas while searchForSessionVersions looks for
// versions that a session has already observed.
var sessionSearchBackoff = backoff.Policy{Min: 10 * time.Millisecond, Max: 250 * time.Millisecond}

// maxSessionSearchReads limits the concurrent reads of one call to searchForSessionVersions.
const maxSessionSearchReads = 32

// GetWithToken is like Get, but its result reflects all versions that the session has observed. On
// success, it records the result in token.
func (c *Coordinator) GetWithToken(ctx context.Context, req GetRequest, token *sessiontoken.Token) (GetResult, error) {
	result, found, err := c.readSatisfyingSession(ctx, req, token)
	if err != nil {
		return result, err
	}
	// The session token must list each observed version that is not known to be on a majority of
	// the owners, so that later reads can search for it. If the token is too full for that, write
	// the versions to a majority instead.
	if !found.StoredOnMajority && !token.HasCapacityFor(req.Item, sessiontoken.NumEntriesAboveWatermark(found.State)) {
		if err := c.writeBack(ctx, req, found.State, ring.Majority); err != nil {
			return result, err
		}
		found.StoredOnMajority = true
	}
	token.RecordRead(found, result.AsOf)
	return result, nil
}

// PreReadWithToken is like GetWithToken, but for the read that precedes a write. It leaves token
// unchanged. If token is nil, it is like Get, but concurrent calls may share a read.
func (c *Coordinator) PreReadWithToken(
	ctx context.Context, req GetRequest, token *sessiontoken.Token,
) (GetResult, error) {
	if token == nil {
		return c.getBeforeWrite(ctx, req)
	}
	result, _, err := c.readSatisfyingSession(ctx, req, token)
	return result, err
}

// readSatisfyingSession reads an item at the requested consistency level. If the result may lack a version
// that the session has observed (see Token.IsSatisfiedBy), it reads further replicas and merges their
// states. The counts and the trace in the result describe only the first read.
func (c *Coordinator) readSatisfyingSession(
	ctx context.Context, req GetRequest, token *sessiontoken.Token,
) (GetResult, sessiontoken.ObservedState, error) {
	result, err := c.Get(ctx, req)
	found := sessiontoken.ObservedState{
		Item: req.Item, Policy: req.Policy, State: result.State,
		ReadFromMajority: result.isMajorityRead, StoredOnMajority: result.isMajorityRead,
	}
	if err != nil || token.IsSatisfiedBy(found) {
		return result, found, err
	}
	if err := c.catchUpToSession(ctx, req, token, &found); err != nil {
		return result, found, err
	}
	// catchUpToSession found a newer state than the first read did. Write it back to R owners,
	// because a strict read guarantees that later reads by other clients do not return an older
	// state.
	if (req.Strict || ring.IsPerDatacenter(req.R)) && found.State.Digest() != result.State.Digest() {
		err = c.writeBack(ctx, req, found.State, req.R)
	}
	result.State, result.AsOf = found.State, c.clock.Peek()
	if err == nil && result.isUnconfirmed && !req.acceptsUnconfirmed(result.State, result.AsOf) {
		req.Accepts = NoStaleResult // the search has found a tombstone, or the value has expired
		return c.readSatisfyingSession(ctx, req, token)
	}
	return result, found, err
}

// hasMajorityGuarantees reports whether a successful read has both guarantees of a strict majority
// read: its result includes the states of a majority of the owners, and every later majority read
// will see that result. agreed reports that the replicas returned the same state, and fallbacks is
// the number of answers from fallbacks.
func (r *inflightGet) hasMajorityGuarantees(agreed bool, fallbacks int) bool {
	if r.req.Strict && r.req.R == ring.Majority {
		return true
	}
	// During a rebalance, the fallbacks argument covers either the old or the new owners, not both.
	// Zero then does not prove that only owners answered.
	onlyOwners := r.req.Strict || fallbacks == 0 && r.pl.layoutOwnerSets == nil
	return agreed && onlyOwners && includesMajority(r.req.R, r.pl.n)
}

// includesMajority reports whether every strict quorum at the given consistency level includes a
// majority of n owners.
func includesMajority(level, n int) bool {
	return !ring.IsLocal(level) && ring.RequiredResponses(level, n) > n/2
}

// catchUpToSession merges the states of other replicas into found.State, until that state reflects
// every version of the item that the client session has observed (see Token.IsSatisfiedBy).
func (c *Coordinator) catchUpToSession(
	ctx context.Context, req GetRequest, token *sessiontoken.Token, found *sessiontoken.ObservedState,
) error {
	// The session token omits some observed versions that are on a majority of the owners. If the
	// state read so far may be too old to include the omitted versions, read from a majority.
	if !token.CoversEvictedVersions(*found) {
		req.R, req.Strict, req.Explain = ring.Majority, true, false
		got, err := c.Get(ctx, req)
		if errors.Is(err, ErrQuorum) {
			return fmt.Errorf("%w, and a quorum read failed: %v", ErrSessionBehind, err)
		} else if err != nil {
			return err
		}
		found.State = causal.MergeKeepingTouches(req.Policy, found.State, got.State)
		found.ReadFromMajority, found.StoredOnMajority = true, found.State.Digest() == got.State.Digest()
	}
	if token.IsSatisfiedBy(*found) {
		return nil
	}
	found.StoredOnMajority = false
	return c.searchForSessionVersions(ctx, req, token, found)
}

// sessionSearchReply is a replica's answer to a read that looks for versions that a client session has
// observed. epoch is the ring epoch with which the read was routed.
type sessionSearchReply struct {
	node  ring.NodeID
	epoch uint64
	state causal.State
	err   error
}

// searchForSessionVersions polls all owners and fallbacks and merges their states into found.State.
// It stops when ctx ends or found.State reflects every version of the item that the client session
// has observed. It has at most one read in flight per node.
func (c *Coordinator) searchForSessionVersions(
	ctx context.Context, req GetRequest, token *sessiontoken.Token, found *sessiontoken.ObservedState,
) error {
	answers, inFlight := make(chan sessionSearchReply, maxSessionSearchReads), map[ring.NodeID]bool{}
	delays, timer := sessionSearchBackoff.Start(), time.NewTimer(0)
	defer timer.Stop()
	for !token.IsSatisfiedBy(*found) {
		select {
		case <-timer.C:
			pl := c.itemPlacement(req.Item, req.Group, nil)
			for i, id := range pl.nodes {
				if pl.health[i] != Down && !inFlight[id] && len(inFlight) < maxSessionSearchReads {
					inFlight[id] = true
					c.startSessionSearchRead(ctx, id, req.Item, pl, answers)
				}
			}
			timer.Reset(delays.Next())
		case a := <-answers:
			delete(inFlight, a.node)
			if abort, ok := errors.AsType[*AbortRequestError](a.err); ok {
				return abort.Err
			} else if a.err != nil {
				c.refreshEpochForReplan(ctx, a.epoch, a.err)
				continue
			}
			found.State = causal.MergeKeepingTouches(req.Policy, found.State, a.state)
		case <-ctx.Done():
			return ErrSessionBehind
		case <-c.closeCtx.Done():
			return ErrClosed
		}
	}
	return nil
}

// startSessionSearchRead reads an item's state from one node. answers must have space for the result.
func (c *Coordinator) startSessionSearchRead(
	ctx context.Context, from ring.NodeID, item causal.ItemKey, pl *placement, answers chan<- sessionSearchReply,
) {
	read := ReadRequest{Item: item, Group: pl.group, Epoch: pl.epoch.Number}
	c.replicas.Read(c.messageContext(ctx), from, read, func(reply ReadReply, err error) {
		answers <- sessionSearchReply{from, read.Epoch, reply.State, err}
	})
}

// writeBack sends the result of a read to the owners, and waits for a strict quorum at the given
// consistency level.
func (c *Coordinator) writeBack(ctx context.Context, req GetRequest, state causal.State, level int) error {
	_, err := runWithReplanSync(ctx, c, func() (struct{}, error) {
		return struct{}{}, c.writeBackOnce(ctx, req, state, level)
	})
	return err
}

// writeBackOnce makes one attempt to store state on a quorum of the item's current owners.
func (c *Coordinator) writeBackOnce(ctx context.Context, req GetRequest, state causal.State, level int) error {
	pl := c.itemPlacement(req.Item, req.Group, nil)
	if err := pl.initDatacenterQuorums("get", level, c.self); err != nil {
		return err
	}
	write := WriteRequest{
		Item: req.Item, Group: pl.group, Policy: req.Policy, State: state, Sync: req.Sync, Epoch: pl.epoch.Number,
		WantsMissingMarks: req.Strict,
	}
	answers, acked := make(chan writeResult, pl.numOwners), make([]bool, pl.numOwners)
	failed := &QuorumError{Op: "get", Kind: ErrWriteBackFailed}
	for replica, id := range pl.nodes[:pl.numOwners] {
		if pl.health[replica] != Down {
			failed.Live++
			c.replicas.Write(c.messageContext(ctx), id, write, func(err error) { answers <- writeResult{replica, err} })
		}
	}
	for pending := failed.Live; ; pending-- {
		shortfalls := pl.quorumShortfalls(acked, level)
		if len(shortfalls) == 0 {
			return nil
		}
		if pending == 0 || ctx.Err() != nil {
			failed.Required, failed.Received, failed.Err = shortfalls[0][0], shortfalls[0][1], ctx.Err()
			return failed
		}
		select {
		case a := <-answers:
			if acked[a.replica] = a.err == nil; a.err != nil {
				failed.Causes = append(failed.Causes, NodeFailure{pl.nodes[a.replica].String(), a.err})
			}
		case <-ctx.Done():
		case <-c.closeCtx.Done():
			return ErrClosed
		}
	}
}

// coordinateSessionPut is coordinatePut for a request that has a session token.
func (c *Coordinator) coordinateSessionPut(ctx context.Context, req PutRequest, done func(PutResult, error)) {
	token, pl := req.SessionToken, c.itemPlacement(req.Item, req.Group, nil)
	req.SessionToken = nil
	// If the token is too full to list the new version, the write must reach a majority of the
	// owners, where later reads of the session can find it.
	if !token.HasCapacityFor(req.Item, 1) {
		req.W, req.Strict = atLeastMajority(req.W, pl.n), true
	}
	var err error
	if req.baseState, err = c.fetchSessionVersions(ctx, req, pl, token); err != nil {
		done(PutResult{}, err)
		return
	}
	c.coordinatePut(ctx, req, func(result PutResult, err error) {
		written := sessiontoken.ObservedState{
			Item: req.Item, Policy: req.Policy, State: result.State, StoredOnMajority: c.wroteMajority(req, pl, result),
		}
		switch {
		case err != nil:
		// An earlier attempt created the version, possibly with an older session token, and the
		// version may have been overwritten since. Record the whole state, as for a read.
		case result.IsDuplicate:
			token.RecordRead(written, 0)
		default:
			token.RecordWrite(written, result.Version)
		}
		done(result, err)
	})
}

// atLeastMajority returns a consistency level that is at least as strong as level and includes a
// majority of n owners.
func atLeastMajority(level, n int) int {
	switch {
	case includesMajority(level, n):
		return level
	case ring.IsLocal(level):
		return ring.EachQuorum
	}
	return ring.Majority
}

// wroteMajority reports whether a majority of the owners acknowledged a successful write. pl is the
// placement from before the write.
func (c *Coordinator) wroteMajority(req PutRequest, pl *placement, result PutResult) bool {
	strict := req.Strict || ring.IsPerDatacenter(req.W)
	if c.cluster.Epoch() != pl.epoch { // the ring changed during the write, so pl.n may be outdated
		return strict && slices.Contains([]int{ring.Majority, ring.EachQuorum, ring.All}, req.W)
	}
	return strict && includesMajority(req.W, pl.n) || !pl.epoch.Joint() && result.Received-result.Fallbacks > pl.n/2
}

// fetchSessionVersions returns a state that reflects the write's dependencies: the versions of the
// item that the session has observed. The write merges that state together with its new version.
// The result is nil if no such merge is needed.
//
// fetchSessionVersions returns the state even if the local replica already has it, because hinted
// handoff or a rebalance may drop the local copy before the write.
func (c *Coordinator) fetchSessionVersions(
	ctx context.Context, req PutRequest, pl *placement, token *sessiontoken.Token,
) (*causal.State, error) {
	found := sessiontoken.ObservedState{Item: req.Item, Policy: req.Policy}
	// Under last-write-wins, nothing needs fetching. The new version has a later timestamp than
	// every version that the session has observed, so it replaces them anyway.
	if req.Policy == causal.LastWriteWins || token.IsSatisfiedBy(found) {
		return nil, nil
	}
	local := make(chan sessionSearchReply, 1)
	c.startSessionSearchRead(ctx, c.self, req.Item, pl, local)
	select {
	case a := <-local:
		if a.err == nil { // otherwise the other replicas must provide the dependencies
			found.State = a.state
		}
	case <-ctx.Done():
		return nil, ErrSessionBehind
	}
	read := GetRequest{Item: req.Item, Group: req.Group, Policy: req.Policy, Sync: req.Sync}
	err := c.catchUpToSession(ctx, read, token, &found)
	return &found.State, err
}
