package storage

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func smallChunks(o *Options) {
	o.MaxChunkItems = 8
	o.CacheBytes = 1 << 20
}

func leafOfPartition(p string) KeyRange {
	k := testKey(p, "")
	return KeyRange{Bucket: k.Bucket, Leaf: LeafOf(k.Token)}
}

// checkRangeSums compares the sums of the ranges with those of a scan of all items.
func (s *testStore) checkRangeSums(t *testing.T, ranges []KeyRange) (total Leaf) {
	t.Helper()
	sums, _, err := s.MerkleTrees().SumRanges(t.Context(), ranges)
	must(t, err)
	for i, r := range ranges {
		var want Leaf
		must(t, s.engine.forEachRecord([]byte{itemPrefix}, []byte{itemPrefix + 1}, func(key, value []byte) (bool, error) {
			rec, err := decodeRecord(key, value)
			suffix := string(key[leafKeySize:])
			inRange := suffix > r.After && (r.Through == "" || suffix <= r.Through)
			if inRange && leafIDForItem(key) == r.leafID() && !rec.quarantined {
				want = want.plus(leafDeltaForItem(key, rec.state.Digest()))
			}
			return true, err
		}))
		if sums[i] != want {
			t.Fatalf("range %#v: got %v, want %v", r, sums[i], want)
		}
		total = total.plus(want)
	}
	return total
}

// Range sums match the items through writes, removals, quarantines and drops, also if those run
// while the leaf is being divided.
func TestRangeSumsMatchItems(t *testing.T) {
	s := openTestStore(t, vfs.NewMem(), smallChunks)
	ctx, whole := t.Context(), leafOfPartition("p")
	rng := rand.New(rand.NewPCG(1, 2))
	randomKey := func() Key { return testKey("p", fmt.Sprint(rng.IntN(200))) }
	for round := range 60 {
		var dividing sync.WaitGroup
		dividing.Go(func() {
			if _, _, err := s.MerkleTrees().DivideRange(ctx, whole, 4); err != nil {
				t.Error(err)
			}
		})
		for range 20 {
			s.merge(t, MergeRequest{Key: randomKey(), State: s.remoteState(t, "v")})
		}
		switch k := randomKey(); round % 20 {
		case 17:
			must(t, s.FaultInjector().InjectCorruption(ctx, k))
			_, err := s.quarantine.AddCorruptRecord(ctx, AppendKey(nil, k))
			must(t, err)
		case 18:
			_, err := s.DropRange(ctx, []uint64{k.Bucket}, whole.Leaf, whole.Leaf, func() bool { return true }, noThrottle)
			must(t, err)
		case 19:
			must(t, s.DropBucket(ctx, k.Bucket))
		default:
			must(t, s.FaultInjector().InjectLoss(ctx, k, false))
		}
		dividing.Wait()
		parts, _, err := s.MerkleTrees().DivideRange(ctx, whole, 8)
		must(t, err)
		if s.checkRangeSums(t, parts) != s.engine.merkleLeaves.get(whole.leafID()) {
			t.Fatalf("round %d: the parts do not add up to the leaf", round)
		}
		head, tail := whole, whole
		head.Through = string(AppendKey(nil, randomKey())[leafKeySize:])
		tail.After = string(AppendKey(nil, randomKey())[leafKeySize:])
		s.checkRangeSums(t, []KeyRange{head, tail})
	}
}

// Chunks stay within their memory limit, even if one leaf alone would exceed it.
func TestChunkMemoryIsBounded(t *testing.T) {
	s := openTestStore(t, vfs.NewMem(), smallChunks)
	padding := strings.Repeat("k", 16<<10)
	for _, p := range []string{"a", "b", "c"} {
		for i := range 150 {
			s.merge(t, MergeRequest{Key: testKey(p, fmt.Sprint(i, padding)), State: s.remoteState(t, "v")})
		}
		parts, _, err := s.MerkleTrees().DivideRange(t.Context(), leafOfPartition(p), 2)
		must(t, err)
		if total := s.checkRangeSums(t, parts); len(parts) != 2 || total.Items != 150 {
			t.Errorf("%d parts with %d items", len(parts), total.Items)
		}
		if size := s.engine.chunks.size.Load(); size > 275<<10 {
			t.Errorf("the chunks use %d bytes", size)
		}
	}
}
