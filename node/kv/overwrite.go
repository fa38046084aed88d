package kv

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// preRead is the result of readBeforeWrite.
type preRead struct {
	coordinator.GetResult
	took      time.Duration
	hadQuorum bool // a majority of the owners answered, or a local quorum for a write at a local level
}

// readBeforeWrite reads an item's current versions, for a write that must replace them but has no
// causal context. It reads at quorum, so that it finds the versions even if the bucket's read
// consistency level (R) is lower. If no quorum answers, it reads at the R of the request or the
// bucket, so that the write is as available as a get followed by a put.
func (s *Service) readBeforeWrite(ctx context.Context, w *write, o *pb.WriteOptions) (preRead, error) {
	began := time.Now()
	read := func(ctx context.Context, r int) (preRead, error) {
		got, err := s.coordinator.PreReadWithToken(ctx, coordinator.GetRequest{
			Item: w.Item, Group: w.bucket.ReplicationGroup, R: r, Policy: w.bucket.Policy,
			Strict: w.Strict, Sync: w.Sync, Accepts: w.acceptedPreReads(),
		}, w.SessionToken)
		s.explainer.recordTrace(ctx, got.Trace, false)
		recordItemRead(ctx, got.State)
		isLocalQuorum := ring.IsLocal(w.W) && !isWeakerLevel(r, ring.LocalQuorum, w.bucket.N)
		hadQuorum := got.Fallbacks == 0 && (isLocalQuorum || got.Received > w.bucket.N/2)
		return preRead{got, time.Since(began), hadQuorum}, err
	}
	levels, err := s.preReadLevels(w, o)
	if err != nil {
		return preRead{}, err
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
	got, err := read(first, levels[0])
	if errors.Is(err, coordinator.ErrQuorum) && ctx.Err() == nil {
		return read(ctx, levels[1])
	}
	return got, err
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

// versionsToReplace returns the part of a read's result that w, a write without a context, may replace. That is
// all of it, unless another attempt was acknowledged before some of those writes began.
func (s *Service) versionsToReplace(ctx context.Context, w *write, got preRead) (causal.State, error) {
	id, state := w.Write.RequestID, got.State
	if _, known := state.FindRequest(id); known || !s.mayMissOtherAttempt(w, got) {
		return state, nil
	}
	// Request IDs come from the clocks of different clients, so their order means nothing within the clock offset.
	requestedBy := func(d time.Duration) causal.State {
		return state.RequestedBy(id.WithMillis(max(0, id.Millis()+d.Milliseconds())))
	}
	earlier, notLater := requestedBy(-s.clock.MaxOffset()), requestedBy(s.clock.MaxOffset())
	if w.Write.Attempt != causal.DeclaredRetry {
		// There is probably no other attempt, so the write must replace what its own client has just written. If
		// that client's clock is slow, any of the other versions may precede the write too.
		earlier, notLater = requestedBy(0), state
	} else if got.hadQuorum {
		earlier = requestedBy(0) // a quorum of the owners has seen no attempt either
	}
	if len(earlier.Versions) == len(state.Versions) {
		return state, nil
	}
	ambiguous := causal.State{Versions: notLater.Versions[len(earlier.Versions):]}
	switch found := s.coordinator.LookUpEverywhere(ctx, &w.PutRequest); {
	case found == causal.LookupUnseen:
		return state, nil
	case found == causal.LookupInconclusive && w.Write.Tombstone && ambiguous.LiveAt(got.AsOf):
		// A put can leave such a value as a sibling, but a delete that left it would have deleted nothing.
		return causal.State{}, coordinator.ErrDeleteAmbiguous
	}
	return earlier, nil
}

// preReadLevels returns the consistency level at which readBeforeWrite reads, and optionally a
// second level to try if that read fails.
func (s *Service) preReadLevels(w *write, o *pb.WriteOptions) ([]int, error) {
	r, err := s.resolveRequestLevel("R", o.GetR(), w.bucket.R, w.bucket.N, o.GetDatacenter())
	requested := o.GetR().GetReplicas() != 0 || o.GetR().GetLevel() != pb.Level_LEVEL_UNSPECIFIED
	quorum := w.preReadLevel()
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

// preReader implements coordinator.PreReader. It reads the item before a write that depends on the
// item's current state: a touch (TTL update), a put that keeps the current TTL, or a counter reset.
type preReader struct {
	s *Service
	w *write
}

func (r preReader) ReadBeforeWrite(ctx context.Context) (causal.State, error) {
	got, err := r.s.readBeforeWrite(ctx, r.w, r.w.options)
	if err != nil || r.w.Write.Counter == nil {
		return got.State, err
	}
	return r.s.stateToReset(ctx, r.w, got)
}

// stateToReset returns the state to which w, a counter reset, applies. Increments have no timestamps, so a reset cannot
// spare those that followed another attempt. It must find that attempt or rule it out, and is refused otherwise.
func (s *Service) stateToReset(ctx context.Context, w *write, got preRead) (causal.State, error) {
	isRecent := func(v causal.Version) bool {
		return v.Dot.HLC.Millis() >= w.Write.RequestID.Millis()-s.clock.MaxOffset().Milliseconds()
	}
	if !s.mayMissOtherAttempt(w, got) || !got.State.LiveAt(got.AsOf) ||
		!slices.ContainsFunc(got.State.Versions, isRecent) || got.State.HasTally(w.Write.Counter.Tally) {
		return got.State, nil
	}
	found, isRuledOut := s.coordinator.FindResetEverywhere(ctx, &w.PutRequest)
	if found.IsEmpty() && !isRuledOut {
		return causal.State{}, coordinator.ErrResetUnverifiable
	}
	return causal.Merge(causal.Counter, got.State, found), nil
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
