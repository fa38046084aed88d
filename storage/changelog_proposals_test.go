package storage

import (
	"crypto/rand"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/register"
)

// A backup log segment stores an item's last chosen Paxos proposal, followed by a commit record. It
// also stores a later undecided proposal, but omits one that no owner stored.
func TestSegmentRecordsProposalOutcomes(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	must(t, s.BackupChangeLog().Start(t.Context(), s.clock.Latest()))
	s.finishSegment(t)
	ballot := func(n uint64) causal.Ballot { return causal.Ballot{Number: uint64(s.clock.Peek()) + 2*n, Actor: 1} }
	first, second := ballot(1), ballot(2)
	for _, name := range []string{"undecided", "chosen", "overwritten", "both chosen", "discarded"} {
		s.accept(t, testKey(name, ""), first, "x")
		if name != "undecided" {
			s.BackupChangeLog().ResolveProposal(testKey(name, ""), first, true)
		}
	}
	s.accept(t, testKey("overwritten", ""), second, "y")
	s.accept(t, testKey("both chosen", ""), second, "y")
	s.BackupChangeLog().ResolveProposal(testKey("both chosen", ""), second, true)
	for name, chosen := range map[string]bool{"discarded": false, "stored elsewhere": true} {
		s.BackupChangeLog().RecordState(testKey(name, ""), proposedState(second, "y"))
		s.BackupChangeLog().ResolveProposal(testKey(name, ""), second, chosen)
	}
	states := s.segmentItems(t, s.finishSegment(t), s.ProcessID())
	for name, want := range map[string][]string{
		"undecided": {"x"}, "chosen": {"x", "commit"}, "overwritten": {"x", "commit", "y"},
		"both chosen": {"y", "commit"}, "discarded": {"x", "commit"}, "stored elsewhere": {"y", "commit"},
	} {
		var got []string
		for i, state := range states[name] {
			if i > 0 && IsCommitRecord(state, states[name][i-1]) {
				got = append(got, "commit")
			} else {
				got = append(got, joinedValues(state))
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: the segment has %q, want %q", name, got, want)
		}
	}
	must(t, s.BackupChangeLog().Disable(t.Context()))
	if entries := s.segments.numEntries.Load(); entries != 0 {
		t.Errorf("%d segment log entries remain", entries)
	}
}

// A rejection keeps the item's dot. Its ballot can be in the next second if a peer's clock is ahead.
func TestSegmentEndsAfterItsBallots(t *testing.T) {
	for _, isStored := range []bool{true, false} {
		s := openTestStore(t, vfs.NewMem())
		must(t, s.BackupChangeLog().Start(t.Context(), s.clock.Latest()))
		s.finishSegment(t)
		state := proposedState(causal.Ballot{Number: uint64(s.clock.Peek()), Actor: 1}, "x")
		s.time.advance(time.Duration(950-s.clock.Peek().Millis()%1000) * time.Millisecond)
		ahead := causal.NewHLC(s.clock.Peek().Millis()+100, 0)
		must(t, s.clock.Observe(ahead))
		state = state.WithBallot(causal.Ballot{Number: uint64(ahead), Actor: 1})
		if isStored {
			s.vote(t, testKey("k", ""), register.Message[causal.State]{Kind: register.Accept, Ballot: state.Ballot(), Value: state})
		} else {
			s.BackupChangeLog().RecordState(testKey("k", ""), state)
		}
		must(t, s.BackupChangeLog().MaybeRotate())
		s.time.advance(100 * time.Millisecond)
		if got := s.segmentItems(t, s.finishSegment(t), s.ProcessID())["k"]; len(got) != 1 {
			t.Errorf("stored: %t; the segment of the ballot's second has %d states, want 1", isStored, len(got))
		}
	}
}

// A restore or an undo looks for request IDs, of which a hot item evicts some within one segment.
func TestSegmentShowsEveryRequestID(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	must(t, s.BackupChangeLog().Start(t.Context(), s.clock.Latest()))
	s.finishSegment(t)
	var state causal.State
	// Each case is a segment. The first fills the item, which must not cost the following ones a second state.
	for _, c := range []struct{ numRequests, maxStates int }{{2500, 3}, {10, 1}, {200, 1}, {1500, 2}} {
		var ids []causal.RequestID
		for i := range c.numRequests {
			d := causal.Dot{Actor: 1, HLC: s.advanceClock(t, 0)}
			if i%20 == 0 && c.numRequests > 1000 {
				d.HLC = s.advanceClock(t, time.Millisecond)
			}
			id, err := causal.NewRequestID(d.HLC.Millis(), rand.Reader)
			must(t, err)
			if ids = append(ids, id); i%3 == 1 {
				state = causal.RecordRejection(state, d, id)
			} else {
				state = causal.ApplyRegisterWrite(state, d, causal.Write{RequestID: id}, 0)
			}
			if i%10 == 9 { // one proposal has many requests
				state = state.WithBallot(causal.Ballot{Number: uint64(d.HLC), Actor: 1})
				s.vote(t, testKey("k", ""), register.Message[causal.State]{Kind: register.Accept, Ballot: state.Ballot(), Value: state})
			}
		}
		logged := s.segmentItems(t, s.finishSegment(t), s.ProcessID())["k"]
		missing := slices.DeleteFunc(ids, func(id causal.RequestID) bool {
			return slices.ContainsFunc(logged, func(s causal.State) bool {
				status := s.LookupRequest(id, 0, true)
				return status == causal.RequestApplied || status == causal.RequestRejected
			})
		})
		if len(missing) > 0 || len(logged) > c.maxStates {
			t.Errorf("%d requests: the segment lacks %d of them and has %d states, want 0 and at most %d",
				c.numRequests, len(missing), len(logged), c.maxStates)
		}
	}
}
