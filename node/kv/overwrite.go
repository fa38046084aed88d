package kv

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// wildcardContext is the causal context that a client sends to replace all existing versions. It is
// not a valid encoded context.
var wildcardContext = []byte("*")

// submitOverwrite is submitWrite for a write that replaces all existing versions. It does not block.
func (s *Service) submitOverwrite(ctx context.Context, w *write, forward *peerpb.Forward, done func(*pb.PutResponse, error)) {
	if s.mayBeOptimistic(w) {
		w.Write.Basis, w.Write.Proof.Effect = causal.StoredState, causal.ReadEffect
	}
	if w.Write.Basis == causal.StoredState || w.Write.Counter != nil { // the coordinator of a reset reads the counter
		s.submitWrite(ctx, w, forward, done)
		return
	}
	// The read happens once, on the receiving node, so that every forward carries the same context.
	s.workers.Go(func() {
		switch read, err := s.readForOverwrite(ctx, w); {
		case err != nil:
			done(nil, err)
			return
		case read.needsCompletion: // only the coordinator can make it
			w.Write.Basis, w.Write.Context, w.Write.Attempt = causal.StoredState, causal.Past{}, causal.DeclaredRetry
		}
		w.unsealedContext = w.Write.Context
		s.submitWrite(ctx, w, forward, done)
	})
}

// isSet reports whether w, which has no context, is one of the writes that may have optimistic attempts.
func (w *write) isSet() bool { return w.Policy == causal.Siblings && w.TTLUpdate == nil }

// mayBeOptimistic reports whether w, which has no context, may do without a read.
//
// A retry may have to complete an optimistic attempt, for which it needs a promise. The promise that ATTEMPT_FIRST implies
// is therefore not enough: such a client, like the libraries of 0.8, makes none when it retries.
func (s *Service) mayBeOptimistic(w *write) bool {
	return w.isSet() && (w.options.GetExpiresMs() != 0 || w.Write.Proof.Promise == causal.OwnPromise) &&
		w.SessionToken == nil && !namesReadLevel(w.options) && s.coordinator.AllowsOptimism(&w.PutRequest) && s.membersProveAttempts()
}

func namesReadLevel(o *pb.WriteOptions) bool {
	return o.GetR().GetReplicas() != 0 || o.GetR().GetLevel() != pb.Level_LEVEL_UNSPECIFIED
}

// overwriteRead is the result of readForOverwrite.
type overwriteRead struct {
	quorum causal.State
	// state is quorum, merged with the state of a replica on which a lookup has found the write.
	state           causal.State
	isProven        bool // the call was open after the quorum had answered
	needsCompletion bool // the write has been found, and may be an unconfirmed optimistic set
}

// readForOverwrite reads the item of w, and sets w's context to cover the versions found.
func (s *Service) readForOverwrite(ctx context.Context, w *write) (read overwriteRead, _ error) {
	state, isMajorityRead, err := s.readBeforeWrite(ctx, w)
	if err != nil {
		return read, err
	}
	read.quorum, read.state, read.isProven = state, state, w.Write.Proof.Holds(s.clock.WallTime())
	found := false
	if w.Write.Proof.Effect != causal.TimestampEffect { // otherwise the proof of the timestamp covers this read
		w.Write.Proof.Effect = causal.ReadEffect
		if read.state, found, err = s.proveRead(ctx, w, read.quorum); err != nil {
			return read, err
		}
	}
	w.setOverwriteContext(read.state, isMajorityRead)
	_, known := read.state.FindRequest(w.Write.RequestID)
	if found && !known {
		// The item has so many later writes that only a request log has the ID. They have replaced all that w may replace.
		w.Write.Attempt, w.Write.Context = causal.DeclaredRetry, causal.Past{}
	}
	read.isProven = read.isProven || !found && !known
	read.needsCompletion = (found || known) && w.isSet() && read.state.MayBeUnconfirmed(w.Write.RequestID)
	return read, nil
}

// setOverwriteContext sets w's causal context so that w replaces the versions that a read has found in state.
//
// A retry's coordinator may have missed the first attempt and create the version again. That duplicate must not
// overwrite writes made since the first attempt. So if the read has found this request's ID, the context covers only the
// versions that the first attempt covered.
func (w *write) setOverwriteContext(state causal.State, isMajorityRead bool) {
	if w.isSet() && isMajorityRead {
		w.Write.Basis = causal.MajorityRead
	} else if w.isSet() {
		w.Write.Basis = causal.PartialRead
	}
	if _, retry := state.FindRequest(w.Write.RequestID); retry {
		w.Write.Context = state.OverwriteContext(w.Write.RequestID)
	} else {
		w.Write.Context = state.BoundedContext()
	}
}

// preReadLevel returns the consistency level for reading the versions that w replaces. A write that
// is local to one datacenter reads at a local quorum. A write with another per-datacenter level
// reads at that level. All other writes read at a majority.
func (w *write) preReadLevel() int {
	switch {
	case ring.IsLocal(w.W):
		return ring.LocalQuorum
	case ring.IsPerDatacenter(w.W):
		return w.W
	}
	return ring.Majority
}

// readBeforeWrite reads an item's current versions, for a write that must replace them but has no
// causal context. It reads at quorum, so that it finds the versions even if the bucket's read
// consistency level (R) is lower. If no quorum answers, it reads at the R of the request or the
// bucket, so that the write is as available as a get followed by a put.
func (s *Service) readBeforeWrite(ctx context.Context, w *write) (_ causal.State, isMajorityRead bool, _ error) {
	read := func(ctx context.Context, r int) (causal.State, bool, error) {
		got, err := s.coordinator.PreReadWithToken(ctx, coordinator.GetRequest{
			Item: w.Item, Group: w.bucket.ReplicationGroup, R: r, Policy: w.bucket.Policy,
			Strict: w.Strict, Sync: w.Sync, Accepts: w.acceptedPreReads(),
		}, w.SessionToken)
		s.explainer.recordTrace(ctx, got.Trace, false)
		recordItemRead(ctx, got.State)
		return got.State, !got.Stale && meetsEveryMajority(r, w.N), err
	}
	levels, err := s.preReadLevels(w, w.options)
	if err != nil {
		return causal.State{}, false, err
	}
	if len(levels) == 1 {
		return read(ctx, levels[0])
	}
	// Replicas behind a network partition time out rather than fail, so reserve half of the
	// remaining time for the second read and the write.
	first := ctx
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		first, cancel = context.WithTimeout(ctx, time.Until(deadline)/2)
		defer cancel()
	}
	state, isMajorityRead, err := read(first, levels[0])
	if errors.Is(err, coordinator.ErrQuorum) && ctx.Err() == nil {
		return read(ctx, levels[1])
	}
	return state, isMajorityRead, err
}

// meetsEveryMajority reports whether the owners that confirm a read at level r include one of each majority of n.
func meetsEveryMajority(r, n int) bool {
	return !ring.IsLocal(r) && !isWeakerLevel(r, ring.Majority, n)
}

// acceptedPreReads says whether w can do with a read that misses versions. A set leaves such a version as a sibling,
// and under last-write-wins the later timestamp replaces it anyway. Any other delete would leave it alive, a counter
// reset would leave a part of the total, and a write that keeps or changes a TTL would copy an outdated version.
func (w *write) acceptedPreReads() coordinator.StaleResults {
	if w.Write.Counter != nil || w.TTLUpdate != nil || w.Write.Tombstone && w.Policy != causal.LastWriteWins {
		return coordinator.NoStaleResult
	}
	return coordinator.AnyStaleResult
}

// readNeedsLookup reports whether w, which has just read state, must make a lookup before it relies on that read.
func (s *Service) readNeedsLookup(w *write, state causal.State) bool {
	if w.Write.Proof.Holds(s.clock.WallTime()) {
		return false
	}
	if _, isDuplicate := state.FindRequest(w.Write.RequestID); isDuplicate ||
		w.Write.Counter != nil && state.HasTally(w.Write.Counter.Tally) {
		return false
	}
	if w.Write.Proof.Promise == causal.OnlyPromised || w.Write.Counter != nil && w.Write.ReplacesCounterBase(state) {
		return true // the ID does not date the call, or the write also wins by its time over what it has not read
	}
	// A node accepts an ID that is one clock offset ahead of its clock, and another node can be one more behind. No write
	// that began after this call has returned is older than that.
	return state.ChangedSince(w.Write.RequestID.Millis() - 2*s.clock.MaxOffset().Milliseconds())
}

var errTouchUnproven = fmt.Errorf("the item has changed since this touch was first sent, and while a member runs 0.8, %w",
	coordinator.ErrUnproven)

// proveRead proves that w's call was still open after the read that returned state. If it finds another attempt of w
// instead, it adds the state of a replica that has received that attempt.
func (s *Service) proveRead(ctx context.Context, w *write, state causal.State) (_ causal.State, found bool, _ error) {
	if w.TTLUpdate.IsTouch() {
		// Nodes of 0.8 keep no record of a touch, so a change of the item is the only sign that its call may have returned.
		if !w.Write.Proof.Holds(s.clock.WallTime()) && state.ChangedSince(w.Write.RequestID.Millis()+1) {
			return state, false, errTouchUnproven
		}
		return state, false, nil
	}
	if !s.readNeedsLookup(w, state) {
		return state, false, nil
	}
	other, err := s.coordinator.Prove(ctx, &w.PutRequest)
	if other == nil {
		return state, false, err
	}
	return causal.MergeKeepingTouches(w.Policy, state, *other), true, nil
}

// preReadLevels returns the consistency level at which readBeforeWrite reads, and optionally a
// second level to try if that read fails.
func (s *Service) preReadLevels(w *write, o *pb.WriteOptions) ([]int, error) {
	r, err := s.resolveRequestLevel("R", o.GetR(), w.bucket.R, w.bucket.N, o.GetDatacenter())
	requested, quorum := namesReadLevel(o), w.preReadLevel()
	switch lower := isWeakerLevel(r, quorum, w.bucket.N); {
	case err != nil && requested:
		return nil, err
	case err != nil: // the bucket's R is datacenter-local, and the request names another datacenter
		return []int{quorum}, nil
	case requested && !lower:
		return []int{r}, nil
	case !lower && (r == quorum || !ring.IsPerDatacenter(r) && !ring.IsPerDatacenter(quorum)):
		return []int{quorum}, nil // no second attempt: R is no weaker than quorum, so it would fail too
	}
	return []int{quorum, r}, nil
}

// preReader implements coordinator.PreReader and coordinator.SetReader. It reads the item on the coordinator of a write
// that depends on the item's current state.
type preReader struct {
	s *Service
	w *write
}

func (r preReader) ReadBeforeWrite(ctx context.Context) (causal.State, error) {
	state, _, err := r.s.readBeforeWrite(ctx, r.w)
	if err == nil && r.w.Write.Proof.Effect == causal.ReadEffect {
		state, _, err = r.s.proveRead(ctx, r.w, state)
	}
	return state, err
}

func (r preReader) ReadForSet(ctx context.Context, req *coordinator.PutRequest) (causal.State, error) {
	w := *r.w // a forward may still need the original
	w.Write = req.Write
	read, err := r.s.readForOverwrite(ctx, &w)
	if read.needsCompletion && w.Write.Completion == nil {
		w.Write.Completion = new(causal.Completion)
	}
	if c := w.Write.Completion; c != nil {
		c.Read, c.IsProven = read.quorum.Context(), read.isProven
	}
	req.Write = w.Write
	return read.state, err
}

// isWeakerLevel reports whether consistency level r requires fewer replies than the level in the
// quorum argument, which is ring.Majority or a per-datacenter quorum. n is the replication factor.
func isWeakerLevel(r, quorum, n int) bool {
	switch {
	case quorum == ring.LocalQuorum:
		return r == ring.LocalOne || r == 1
	case quorum == ring.EachQuorum:
		return ring.IsLocal(r) || r == 1
	}
	return !ring.IsPerDatacenter(r) && ring.RequiredResponses(r, n) < ring.RequiredResponses(quorum, n)
}
