package storage

import (
	"context"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
)

// An injected leaf error survives a restart, and a recount corrects it.
func TestInjectLeafError(t *testing.T) {
	fs := vfs.NewCrashableMem()
	s := openTestStore(t, fs)
	k := testKey("p", "")
	s.put(t, k, s.newWrite("a"))
	ctx := context.Background()
	right := s.inMemoryLeaves()
	delta := leafDeltaForItem([]byte("nobody's"), causal.Digest{1})
	must(t, s.FaultInjector().InjectLeafError(ctx, k.Bucket, LeafOf(k.Token), delta))
	must(t, s.FaultInjector().InjectLeafError(ctx, k.Bucket, LeafOf(k.Token)+1, delta))
	mustClose(t, s)
	s = openTestStore(t, fs)
	defer mustClose(t, s)
	if got := s.inMemoryLeaves()[leafIDForItem(AppendKey(nil, k))]; got != right[leafIDForItem(AppendKey(nil,
		k))].plus(sizedLeaf{Leaf: delta}) {
		t.Errorf("the leaf is %+v", got)
	}
	found, err := s.MerkleTrees().Recount(ctx, LeafRange{WholeStore: true}, noDelay)
	if err != nil || found.CorrectedLeaves != 2 {
		t.Errorf("recount: %+v, %v; want 2 wrong leaves", found, err)
	}
	s.checkMerkleLeaves(t)
}

// InjectCorruptionIf corrupts an item only if it has the expected digest.
func TestInjectCorruptionIf(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	defer mustClose(t, s)
	k := testKey("p", "")
	s.put(t, k, s.newWrite("a"))
	ctx := context.Background()
	old := s.get(t, k).Digest()
	s.overwrite(t, k, "b")
	if done, err := s.FaultInjector().InjectCorruptionIf(ctx, k, old); done || err != nil {
		t.Errorf("an item that has changed: %v, %v", done, err)
	}
	now := s.get(t, k).Digest()
	if done, err := s.FaultInjector().InjectCorruptionIf(ctx, k, now); !done || err != nil {
		t.Errorf("%v, %v", done, err)
	}
	if _, err := s.Get(ctx, k); err == nil {
		t.Error("the corruption was not detected")
	}
	if done, err := s.FaultInjector().InjectCorruptionIf(ctx, k, now); done || err != nil {
		t.Errorf("an item that is damaged: %v, %v", done, err)
	}
}
