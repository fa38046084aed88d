package storage

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
)

// A tombstone GC pass can scan a Merkle leaf after a tombstone is added to a batch but before the
// batch is applied. The pass misses that tombstone, so the leaf must stay scheduled for GC.
func TestWriteDuringPurge(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	k := testKey("a", "")
	must(t, s.engine.lockStripes(t.Context(), stripeIndex(k.Token)))
	defer s.engine.stripes.unlock(stripeIndex(k.Token))
	it, err := s.items.load(k, s.engine.read)
	must(t, err)
	it.new.state = causal.State{Versions: []causal.Version{{Dot: causal.Dot{Actor: 1, HLC: 5}, Tombstone: true}}}
	b := s.engine.newBatch()
	must(t, s.items.stage(b, it, nil, false))
	s.engine.purgeQueue.takeDuePurges(func(leafID, causal.HLC) bool { return true })
	_, err = s.engine.apply(b, false, stripeIndex(k.Token))
	must(t, err)
	if n := s.Purger().NumScheduledLeaves(); n != 1 {
		t.Errorf("%d leaves are scheduled for GC, want 1", n)
	}
}
