package storage

import (
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/leafhash"
	"github.com/starling-db/starling/internal/protocol/merkle"
	"github.com/starling-db/starling/internal/protocol/register"
)

// hashOfLoneItem returns the hash of a leaf that holds only the given state of k.
func hashOfLoneItem(k Key, state causal.State) leafhash.Hash {
	return leafhash.FromBytes(merkle.AppendHashes(nil, ItemHash(AppendKey(nil, k)[1:], state.Digest())))
}

func (s *testStore) leafHash(k Key) leafhash.Hash {
	mark, _ := s.MarkLeaf(k)
	return mark.Hash()
}

func TestLeafMarkEndsWithNextWrite(t *testing.T) {
	s, k := openWithVerifiedLeaves(t), testKey("p", "item")
	if !s.leafHash(k).IsZero() {
		t.Error("an empty leaf has a hash")
	}
	state := s.overwrite(t, k, "v").State
	mark, _ := s.MarkLeaf(k)
	if mark.Hash() != hashOfLoneItem(k, state) {
		t.Error("the hash does not describe the item")
	}
	s.overwrite(t, testKey("p", "neighbor"), "v")
	if !mark.Hash().IsZero() {
		t.Error("a mark has outlived a write to its leaf")
	}
	if s.leafHash(k).IsZero() {
		t.Error("the leaf has no hash after the write")
	}
}

func TestLeafHashCoversItemDuringWrites(t *testing.T) {
	s, k := openWithVerifiedLeaves(t), testKey("p", "item")
	s.overwrite(t, k, "v")
	var isDone atomic.Bool
	var readers sync.WaitGroup
	for range 2 {
		readers.Go(func() {
			for !isDone.Load() {
				mark, _ := s.MarkLeaf(k)
				state, _, _, err := s.StartGet(k, 0, register.Standing{})
				if hash := mark.Hash(); err != nil || !hash.IsZero() && hash != hashOfLoneItem(k, state) {
					t.Errorf("read %v, %v with the hash of another state", state, err)
					return
				}
			}
		})
	}
	defer readers.Wait()
	defer isDone.Store(true)
	state := s.get(t, k)
	for range 3000 {
		w := s.newWrite("v")
		w.Context = state.Context()
		result, _, err := s.Put(t.Context(), PutRequest{Key: k, Write: w})
		must(t, err)
		state = result.State
	}
}

func TestLeavesThatMayOmitItemsHaveNoHash(t *testing.T) {
	k, damaged := testKey("p", "item"), testKey("p", "damaged")
	fs := vfs.NewMem()
	s := openTestStore(t, fs, withItemCache(-1))
	s.overwrite(t, k, "v")
	s.overwrite(t, damaged, "v")
	wantHash := func(when string, want bool) {
		t.Helper()
		if got := !s.leafHash(k).IsZero(); got != want {
			t.Errorf("%s: the leaf has a hash: %v", when, got)
		}
	}
	must(t, s.trees.setNeedsRecount(t.Context(), true))
	wantHash("before a recount", false)
	_, err := s.MerkleTrees().Recount(t.Context(), LeafRange{WholeStore: true}, noThrottle)
	must(t, err)
	wantHash("after a recount", true)

	must(t, s.FaultInjector().InjectCorruption(t.Context(), damaged))
	if _, err := s.Get(t.Context(), damaged); err == nil {
		t.Fatal("the item is intact")
	}
	wantHash("with a corrupt item", false)
	_, err = s.Quarantine().AddCorruptRecord(t.Context(), AppendKey(nil, damaged))
	must(t, err)
	mustClose(t, s)
	s = openTestStore(t, fs)
	wantHash("with a quarantined item, after a restart", false)
}
