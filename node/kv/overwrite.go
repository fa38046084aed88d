package kv

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// readBeforeWrite reads an item's current versions, for a write that must replace them but has no
// causal context. It reads at quorum, so that it finds the versions even if the bucket's read
// consistency level (R) is lower. If no quorum answers, it reads at the R of the request or the
// bucket, so that the write is as available as a get followed by a put.
func (s *Service) readBeforeWrite(ctx context.Context, w *write) (causal.State, error) {
	read := func(ctx context.Context, r int) (causal.State, error) {
		got, err := s.coordinator.PreReadWithToken(ctx, coordinator.GetRequest{
			Item: w.Item, Group: w.bucket.ReplicationGroup, R: r, Policy: w.bucket.Policy,
			Strict: w.Strict, Sync: w.Sync, Accepts: w.acceptedPreReads(),
		}, w.SessionToken)
		s.explainer.recordTrace(ctx, got.Trace, false)
		recordItemRead(ctx, got.State)
		return got.State, err
	}
	levels, err := s.preReadLevels(w, w.options)
	if err != nil {
		return causal.State{}, err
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
	state, err := r.s.readBeforeWrite(ctx, r.w)
	if err == nil && r.w.Write.Proof.Effect == causal.ReadEffect {
		state, _, err = r.s.proveRead(ctx, r.w, state)
	}
	return state, err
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
