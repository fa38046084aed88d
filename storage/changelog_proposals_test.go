package storage

import (
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
)

// A backup log segment stores an item's last chosen Paxos proposal, followed by a commit record. It
// also stores a later undecided proposal, but omits one that no owner stored.
func TestSegmentRecordsProposalOutcomes(t *testing.T) {
	s := openLinearizable(t, vfs.NewMem())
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
