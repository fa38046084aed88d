package storage

import (
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/register"
)

func TestLockIndex(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	want := func(want ...string) {
		t.Helper()
		var got []string
		must(t, s.Acceptor().ForEachLockedItem(t.Context(), func(k Key, _ causal.State) { got = append(got, string(k.Sort)) }))
		if !slices.Equal(got, want) {
			t.Errorf("locked items: %q, want %q", got, want)
		}
	}
	b := ballot(1, 1)
	locked := causal.AcquireLock(proposedState(b, "v"), causal.Dot{HLC: causal.HLC(b.Number)}, &causal.Lock{})
	s.accept(t, testKey("p", "plain"), b, "v")
	s.vote(t, testKey("p", "voted"), register.Message[causal.State]{Kind: register.Accept, Ballot: b, Value: locked})
	s.merge(t, MergeRequest{Key: testKey("p", "repaired"), Policy: causal.Linear, Group: 3, State: locked})
	want("repaired", "voted")
	s.accept(t, testKey("p", "voted"), ballot(2, 1), "w")
	want("repaired")
	must(t, s.DropBucket(t.Context(), testKey("p", "").Bucket))
	want()
	if left, err := s.engine.hasKeys([]byte{lockIndexPrefix}, []byte{lockIndexPrefix + 1}); left || err != nil {
		t.Errorf("stale entries remain: %t, %v", left, err)
	}
}

// A read of a locked item may have to unlock it, so a full disk must not prevent that.
func TestUnlockUsesDiskReserve(t *testing.T) {
	mem, k, b := vfs.NewMem(), testKey("p", ""), ballot(1, 1)
	s := openWithDiskReserve(t, mem)
	locked := causal.AcquireLock(proposedState(b, "v"), causal.Dot{HLC: causal.HLC(b.Number)}, &causal.Lock{})
	s.vote(t, k, register.Message[causal.State]{Kind: register.Accept, Ballot: b, Value: locked})
	setFreeDiskBytes(mem, testDiskReserve-1)
	s.engine.space.tick()
	wantDiskFull(t, s.tryPut(testKey("other", ""), "v"))
	if !s.prepare(t, k, ballot(2, 1)) || !s.accept(t, k, ballot(2, 1), "w") {
		t.Error("the unlock was not granted")
	}
}
