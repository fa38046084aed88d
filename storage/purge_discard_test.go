package storage

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
)

// discardRule advances the clock, and returns the rule that applies then.
func (s *testStore) discardRule(t testing.TB, d time.Duration) DiscardRule {
	t.Helper()
	return DiscardRule{
		Cutoff: causal.DiscardBefore(s.advanceClock(t, d), s.clock.MaxOffset()), Enabled: true,
		Policy: func(uint64) (causal.Policy, bool) { return causal.Siblings, true },
	}
}

// discardAfter advances the clock, makes a pass and returns the number of entries that it examined.
func (s *testStore) discardAfter(t testing.TB, d time.Duration) int {
	t.Helper()
	examined, err := s.Purger().Discard(t.Context(), s.discardRule(t, d), noThrottle)
	must(t, err)
	return examined
}

// reopen closes the store, and opens it again a millisecond later.
func (s *testStore) reopen(t testing.TB, fs vfs.FS) *testStore {
	t.Helper()
	mustClose(t, s)
	next := openTestStore(t, fs)
	next.time.ms.Store(s.time.ms.Load() + 1)
	return next
}

// After random operations and restarts, a pass discards the values that a scan of all items would.
func TestDiscardMatchesScan(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 4))
	fs := vfs.NewMem()
	s := openTestStore(t, fs)
	discarded := 0
	for round := range 16 {
		for range 40 {
			s.changeRandomItem(t, rng)
			k := testKey(fmt.Sprint(rng.IntN(6)), fmt.Sprint(rng.IntN(15)))
			switch rng.IntN(8) {
			case 0:
				must(t, s.HintStore().Add(t.Context(), k, testNodeID(9), 1))
			case 1: // a sibling, which may have expired long ago
				sibling := s.remoteState(t, "sibling")
				v := &sibling.Versions[0]
				v.Dot.HLC -= causal.NewHLC(rng.Int64N(600_000), 0)
				v.ExpiresAt = v.Dot.HLC + causal.NewHLC(1+rng.Int64N(600_000), 0)
				s.merge(t, MergeRequest{Key: k, State: sibling})
			}
		}
		leaves := s.inMemoryLeaves()
		s.discardAfter(t, time.Duration(1+rng.IntN(200))*time.Second)
		if !maps.EqualFunc(leaves, s.inMemoryLeaves(), func(a, b sizedLeaf) bool { return a.Leaf == b.Leaf }) {
			t.Fatal("discarding changed a Merkle hash")
		}
		cutoff := s.discardRule(t, 0).Cutoff
		for key, value := range s.itemRecords(t) {
			r, err := decodeRecord([]byte(key), []byte(value))
			must(t, err)
			if due := r.discardDue(); due != 0 && due < cutoff-1 {
				t.Fatalf("round %d: a value that was due at %v remains at %v", round, due, cutoff)
			}
			for _, v := range r.state.Versions {
				if v.ValueDiscarded {
					discarded++
				}
				if v.ValueDiscarded && v.ExpiresAt > cutoff {
					t.Fatalf("round %d: a value that expires at %v is discarded at %v", round, v.ExpiresAt, cutoff)
				}
			}
		}
		s.checkPurgeQueue(t)
		if round%3 == 0 {
			s = s.reopen(t, fs)
		}
	}
	if discarded < 50 {
		t.Errorf("the passes left only %d discarded values", discarded)
	}
	s.checkMerkleLeaves(t)
}

func TestDiscardExaminesEachItemOnce(t *testing.T) {
	fs := vfs.NewMem()
	s := openTestStore(t, fs)
	late := s.remoteState(t, "late")
	late.Versions[0].ExpiresAt = late.Versions[0].Dot.HLC + 1
	const items = 3 * purgeBatchItems
	for i := range items {
		s.putWithTTL(t, testKey("a", fmt.Sprint(i)), "value", time.Minute)
	}
	if n := s.discardAfter(t, time.Hour); n != items || s.Purger().DiscardedBytes() != items*uint64(len("value")) {
		t.Errorf("the first pass examined %d entries and discarded %d bytes", n, s.Purger().DiscardedBytes())
	}
	s = s.reopen(t, fs)
	s.merge(t, MergeRequest{Key: testKey("a", "late"), State: late})
	for _, want := range []int{1, 0} {
		if n := s.discardAfter(t, time.Hour); n != want {
			t.Errorf("a later pass examined %d entries, want %d", n, want)
		}
	}
	wantValues(t, s.get(t, testKey("a", "late")), "")
	s.advanceThreshold(t, time.Hour)
	if got := s.purge(t); got.RemovedItems != items+1 || s.checkPurgeQueue(t) != 0 {
		t.Errorf("the purge after a round: %+v", got)
	}
}

func TestDiscardWaitsToBeEnabled(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	k := testKey("a", "")
	s.putWithTTL(t, k, "v", time.Minute)
	rule := s.discardRule(t, time.Hour)
	rule.Enabled = false
	if _, err := s.Purger().Discard(t.Context(), rule, noThrottle); !errors.Is(err, ErrDiscardNotEnabled) {
		t.Fatalf("got %v", err)
	}
	if s.get(t, k).HasDiscardedValue() {
		t.Fatal("the value was discarded")
	}
	s.discardAfter(t, 0)
	if !s.get(t, k).HasDiscardedValue() {
		t.Errorf("the value is %q", joinedValues(s.get(t, k)))
	}
}

func TestDiscardWaitsForArchive(t *testing.T) {
	fs := vfs.NewMem()
	s := openTestStore(t, fs)
	archived, unarchived := testKey("a", "1"), testKey("a", "2")
	s.putWithTTL(t, archived, "archived", time.Hour)
	frontier := s.advanceClock(t, time.Second)
	s.putWithTTL(t, unarchived, "unarchived", time.Minute)
	for range 2 {
		s.BackupChangeLog().SetArchivedUpTo(frontier, nil)
		s.discardAfter(t, 2*time.Hour)
		wantValues(t, s.get(t, archived), "")
		wantValues(t, s.get(t, unarchived), "unarchived")
		if n := s.discardAfter(t, time.Hour); n != 0 {
			t.Errorf("a pass examined %d entries again", n)
		}
		s = s.reopen(t, fs)
	}
	s.BackupChangeLog().SetArchivedUpTo(frontier, nil)
	s.discardAfter(t, time.Second)
	s.BackupChangeLog().SetArchivedUpTo(s.advanceClock(t, time.Second), nil)
	s.discardAfter(t, time.Second)
	wantValues(t, s.get(t, unarchived), "")
}

func TestDiscardReturnsHintQuota(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	w := s.newWrite(strings.Repeat("v", 10_000))
	w.TTL = time.Minute
	s.put(t, testKey("a", ""), w, testNodeID(9))
	s.discardAfter(t, time.Hour)
	if got := s.HintStore().Stats(); len(got) != 1 || got[0].Items != 1 || got[0].Bytes > 200 {
		t.Errorf("the hints are %+v", got)
	}
}

// Another replica's copy brings a discarded value back only together with a touch. The value is large
// enough for a summary.
func TestMergeIntoDiscardedValue(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	k, value := testKey("a", ""), strings.Repeat("v", 2*defaultMinSummarizedBytes)
	s.putWithTTL(t, k, value, time.Minute)
	original := s.get(t, k)
	touched, touch := causal.Touch(original, nil, s.advanceClock(t, time.Second), 24*time.Hour)
	s.discardAfter(t, time.Hour)
	discarded := s.get(t, k)
	s.merge(t, MergeRequest{Key: k, State: original})
	wantValues(t, s.get(t, k), "")
	s.merge(t, MergeRequest{Key: k, State: touched, NewWriteTimestamp: touch.Touched})
	s.merge(t, MergeRequest{Key: k, State: discarded, NewWriteTimestamp: touch.Dot.HLC})
	s.discardAfter(t, time.Hour)
	if got := s.get(t, k); !got.LiveAt(s.clock.Peek()) || joinedValues(got) != value {
		t.Errorf("the touched item has %d bytes", len(joinedValues(got)))
	}
	s.checkPurgeQueue(t)
}

func TestDiscardBesideLiveSiblingIsReclaimed(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	k := testKey("a", "")
	s.putWithTTL(t, k, strings.Repeat("v", 1000), time.Minute)
	s.merge(t, MergeRequest{Key: k, State: s.remoteState(t, "live")})
	s.discardAfter(t, time.Hour)
	wantValues(t, s.get(t, k), ",live")
	if got := s.engine.overwrites.take(k.Bucket).bytes; got < 1000 {
		t.Errorf("the reclaimer knows of %d bytes", got)
	}
}
