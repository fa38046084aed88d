package storage

import (
	"errors"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// Writes of new keys use Bloom filters to avoid reads, even if all existing items are in the last
// level.
func TestNewKeyWritesUseBloomFilters(t *testing.T) {
	const items = 300
	s := openTestStore(t, vfs.NewMem())
	s.putMany(t, items, 100)
	must(t, dbOf(s.engine).Flush())
	must(t, dbOf(s.engine).Compact(t.Context(), []byte{0}, []byte{255}, false))
	if n := s.engine.merkleLeaves.numItems.Load(); n != items {
		t.Fatalf("%d items are counted", n)
	}
	before := dbOf(s.engine).Metrics().Filter.Hits
	for i := range items {
		k := testKey(strconv.Itoa(i), "new")
		s.put(t, k, s.newWrite("v"))
		s.merge(t, MergeRequest{Key: testKey(strconv.Itoa(i), "merged"), State: s.remoteState(t, "w")})
	}
	if n := dbOf(s.engine).Metrics().Filter.Hits - before; n < 2*items*9/10 {
		t.Errorf("Bloom filters avoided only %d of %d reads", n, 2*items)
	}
	s.overwrite(t, testKey("7", ""), "again")
	wantValues(t, s.get(t, testKey("7", "")), "again")
	must(t, s.DropBucket(t.Context(), testKey("", "").Bucket))
	if n := s.engine.merkleLeaves.numItems.Load(); n != 0 {
		t.Errorf("%d items are counted when the bucket is dropped", n)
	}
}

// If a write's lookup hits an unreadable SSTable, both the write and the store fail. The item must
// not be mistaken for a new one.
func TestUnreadableTableFailsWrites(t *testing.T) {
	f := &faultInjector{
		shouldFail: func(op errorfs.Op) bool { return isSSTableOrBlob(op.Path) && op.Kind == errorfs.OpFileReadAt },
	}
	s := openTestStore(t, errorfs.Wrap(vfs.NewMem(), f), func(o *Options) { o.ItemCacheBytes = -1 })
	k := testKey("a", "")
	s.put(t, k, s.newWrite(strings.Repeat("v", 1000)))
	must(t, dbOf(s.engine).Flush())
	f.enabled.Store(true)
	if err := s.tryPut(k, "w"); !errors.Is(err, ErrFailed) || !errors.Is(err, errorfs.ErrInjected) {
		t.Errorf("got %v", err)
	}
}
