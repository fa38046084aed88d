package storage

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
)

// recountedLeaves recomputes the Merkle leaves from the stored records.
func (s *testStore) recountedLeaves(t testing.TB) map[leafID]sizedLeaf {
	t.Helper()
	leaves := make(map[leafID]sizedLeaf)
	must(t, s.engine.forEachRecord([]byte{itemPrefix}, []byte{itemPrefix + 1}, func(key, value []byte) (bool, error) {
		r, err := decodeRecord(key, value)
		if r.quarantined {
			return true, err
		}
		k := leafIDForItem(key)
		leaves[k] = leaves[k].plus(r.leafShare(key, r.state.Digest()))
		return true, err
	}))
	return leaves
}

// inMemoryLeaves returns the in-memory Merkle leaves.
func (s *testStore) inMemoryLeaves() map[leafID]sizedLeaf {
	leaves := make(map[leafID]sizedLeaf)
	for i := range s.engine.merkleLeaves.shards {
		for bucket := range s.engine.merkleLeaves.shards[i].blocks {
			for first := i * leavesPerBlock; first < LeafCount; first += numLeafShards * leavesPerBlock {
				s.engine.merkleLeaves.forEachInBlock(bucket, first, first+leavesPerBlock-1, func(number int, l sizedLeaf) {
					leaves[leafID{bucket, uint16(number)}] = l
				})
			}
		}
	}
	return leaves
}

// setLeafInMemory replaces the hash and item count of a Merkle leaf.
func (s *testStore) setLeafInMemory(k leafID, l Leaf) {
	s.engine.merkleLeaves.set(k, sizedLeaf{l, s.engine.merkleLeaves.getSized(k).bytes})
}

// checkMerkleLeaves checks that the Merkle leaves in memory and on disk match the items. No write may be
// in flight.
func (s *testStore) checkMerkleLeaves(t testing.TB) {
	t.Helper()
	want := s.recountedLeaves(t)
	if have := s.inMemoryLeaves(); !maps.Equal(have, want) {
		t.Fatalf("the %d in-memory leaves differ from the %d recomputed ones", len(have), len(want))
	}
	stored := make(map[leafID]sizedLeaf)
	must(t, s.engine.forEachRecord([]byte{leafPrefix}, []byte{leafPrefix + 1}, func(key, value []byte) (bool, error) {
		k, l, _, err := decodeLeaf(key, value)
		stored[k] = l
		return true, err
	}))
	if !maps.Equal(stored, want) {
		t.Fatalf("the %d stored leaves differ from the %d recomputed ones", len(stored), len(want))
	}
}

// keyInSameLeaf returns the key of the ith other item in the same leaf as key(p, "").
func keyInSameLeaf(p string, i int) Key {
	k := testKey(p, "")
	k.Token ^= uint64(i + 1)
	k.Partition = fmt.Appendf(nil, "%s-%d", p, i)
	return k
}

// The Merkle leaves stay consistent with the items through every kind of change.
func TestMerkleLeavesMatchItems(t *testing.T) {
	fs := vfs.NewCrashableMem()
	s := openTestStore(t, fs)
	ctx := context.Background()
	k := testKey("p", "a")
	s.put(t, k, s.newWrite("one"))
	s.checkMerkleLeaves(t)
	w := s.newWrite("two")
	s.put(t, k, w, testNodeID(1))
	s.put(t, k, w) // a retry
	s.overwrite(t, k, "three")
	s.checkMerkleLeaves(t)
	var merges []MergeRequest
	for i := range 20 {
		merges = append(merges, MergeRequest{Key: keyInSameLeaf("p", i%5), State: s.remoteState(t, fmt.Sprint(i)),
			FallbackFor: testNodeID(2), Sync: i%2 == 0})
	}
	must(t, errors.Join(s.Merge(ctx, merges)...))
	s.checkMerkleLeaves(t)
	if l := s.MerkleTrees().Leaves(nil, []uint64{k.Bucket, 99}, LeafOf(k.Token), LeafOf(k.Token)); len(l) != 1 ||
		l[0].Items != 6 {
		t.Errorf("%+v, want one leaf of 6 items", l)
	}
	for _, h := range s.hints(t, testNodeID(2)) {
		if ok, err := s.AckHint(ctx, h, s.get(t, h.Key).Digest(), true); err != nil || !ok {
			t.Fatalf("AckHint = %v, %v", ok, err)
		}
	}
	s.checkMerkleLeaves(t)
	other := bucketKey(8, "p", "a")
	s.put(t, other, s.newWrite("x"))
	must(t, s.DropBucket(ctx, k.Bucket))
	s.checkMerkleLeaves(t)
	if n := len(s.inMemoryLeaves()); n != 1 {
		t.Errorf("%d leaves, want that of the other bucket", n)
	}
	mustClose(t, s)
	s = openTestStore(t, fs)
	s.checkMerkleLeaves(t)
}

// After a power loss, the leaves are consistent with the items and need no recount.
func TestTreesAfterACrash(t *testing.T) { withAndWithoutIndex(t, testTreesAfterACrash) }

func testTreesAfterACrash(t *testing.T, setUp, check func(*testStore, testing.TB)) {
	fs := vfs.NewCrashableMem()
	s := openTestStore(t, fs)
	if found, err := s.MerkleTrees().Recount(context.Background(), LeafRange{WholeStore: true}, noDelay); err != nil ||
		found != (RecountStats{}) || s.MerkleTrees().NeedsRecount() {
		t.Fatalf("a new store: %+v, %v, NeedsRecount %v", found, err, s.MerkleTrees().NeedsRecount())
	}
	setUp(s, t)
	for i := range 50 {
		_, c, err := s.Put(context.Background(),
			PutRequest{Key: keyInSameLeaf("p", i%7), Write: s.newWrite(fmt.Sprintf(`"%d"`, i)), Sync: i%10 == 0})
		must(t, errors.Join(err, c.Wait(context.Background())))
	}
	checkAfterCrash(t, fs, func(t *testing.T, s *testStore) {
		s.checkMerkleLeaves(t)
		check(s, t)
		if s.MerkleTrees().NeedsRecount() {
			t.Error("NeedsRecount is true after a crash")
		}
	})
	mustClose(t, s)
	s = openTestStore(t, fs)
	if s.checkMerkleLeaves(t); s.MerkleTrees().NeedsRecount() {
		t.Error("NeedsRecount is true after a clean shutdown")
	}
}

func noDelay(int) error { return nil }

// Recount finds and corrects incorrect leaves during concurrent writes.
func TestRecountCorrectsLeaves(t *testing.T) {
	fs := vfs.NewMem()
	s := openTestStore(t, fs)
	ctx := context.Background()
	for i := range 300 {
		s.put(t, testKey(fmt.Sprint(i%40), fmt.Sprint(i)), s.newWrite("v"))
	}
	// Break three leaves: one overcounts, one is cleared, and one exists without any items.
	wrong := []leafID{leafIDForItem(AppendKey(nil, testKey("1", ""))), leafIDForItem(AppendKey(nil, testKey("2", ""))),
		{bucket: 7, leaf: 4711}}
	s.setLeafInMemory(wrong[0], s.engine.merkleLeaves.get(wrong[0]).plus(Leaf{ItemHash([]byte("x"),
		causal.Digest{}), 3}))
	s.setLeafInMemory(wrong[1], Leaf{})
	s.setLeafInMemory(wrong[2], Leaf{Items: -5})

	one := LeafRange{Bucket: 7, First: int(wrong[2].leaf), Last: int(wrong[2].leaf)}
	if found, err := s.MerkleTrees().Recount(ctx, one, noDelay); err != nil ||
		found != (RecountStats{CorrectedLeaves: 1}) {
		t.Fatalf("one leaf: %+v, %v", found, err)
	}
	var writers sync.WaitGroup
	begun, stop := make(chan struct{}), make(chan struct{})
	writers.Go(func() {
		r := rand.New(rand.NewPCG(1, 2))
		for i := 0; ; i++ {
			select {
			case <-stop:
				return
			default:
			}
			s.put(t, testKey(fmt.Sprint(r.IntN(40)), fmt.Sprint(r.IntN(300))), causal.Write{Value: []byte("w")})
			if i == 100 {
				close(begun)
			}
		}
	})
	found, err := s.MerkleTrees().Recount(ctx, LeafRange{WholeStore: true}, func(int) error { <-begun; return nil })
	close(stop)
	writers.Wait()
	if err != nil || found.CorrectedLeaves != 2 || found.Items < 300 {
		t.Errorf("all: %+v, %v", found, err)
	}
	s.checkMerkleLeaves(t)
	if found, err := s.MerkleTrees().Recount(ctx, LeafRange{WholeStore: true}, noDelay); err != nil ||
		found.CorrectedLeaves != 0 ||
		s.MerkleTrees().NeedsRecount() {
		t.Errorf("once more: %+v, %v", found, err)
	}
	errStop := errors.New("tired")
	if _, err := s.MerkleTrees().Recount(ctx, LeafRange{WholeStore: true}, func(int) error {
		return errStop
	}); !errors.Is(err, errStop) {
		t.Errorf("got %v", err)
	}
}

// Corrupt leaves and items are left out of the tree and reported.
func TestRecountWithCorruptRecords(t *testing.T) {
	fs := vfs.NewMem()
	s := openTestStore(t, fs)
	s.put(t, testKey("p", "a"), s.newWrite("one"))
	s.put(t, testKey("q", "b"), s.newWrite("two"))
	_, err := s.MerkleTrees().Recount(context.Background(), LeafRange{WholeStore: true}, noDelay)
	must(t, err)
	s.setRaw(t, leafIDForItem(AppendKey(nil, testKey("p", "a"))).dbKey(), []byte("nonsense"))
	mustClose(t, s)
	s = openTestStore(t, fs)
	if n := len(s.inMemoryLeaves()); n != 1 || !s.MerkleTrees().NeedsRecount() {
		t.Errorf("%d leaves, NeedsRecount %v", n, s.MerkleTrees().NeedsRecount())
	}
	s.setRaw(t, AppendKey(nil, testKey("q", "b")), []byte("nonsense"))
	found, err := s.MerkleTrees().Recount(context.Background(), LeafRange{WholeStore: true}, noDelay)
	if err != nil || found != (RecountStats{Items: 2, CorrectedLeaves: 2, CorruptItems: 1}) ||
		!s.MerkleTrees().NeedsRecount() {
		t.Errorf("%+v, %v, NeedsRecount %v", found, err, s.MerkleTrees().NeedsRecount())
	}
}

func TestLeafRange(t *testing.T) {
	r := LeafRange{Bucket: 7, First: 0xFE, Last: 0xFFFF}
	lower, upper := r.bounds(itemPrefix)
	for _, c := range []struct {
		bucket, token uint64
		in            bool
	}{
		{7, 0xFE << 48, true}, {7, 0xFE<<48 - 1, false}, {7, 1<<64 - 1, true}, {6, 1<<64 - 1, false}, {8, 0, false},
	} {
		k := string(AppendKey(nil, Key{Bucket: c.bucket, Token: c.token, Partition: []byte{0xFF, 0xFF}}))
		if in := k >= string(lower) && k < string(upper); in != c.in {
			t.Errorf("bucket %d, token %#x is in: %v", c.bucket, c.token, in)
		}
	}
	if n := len(r.stripes()); n != stripeCount {
		t.Errorf("%d stripes", n)
	}
	if got := (LeafRange{First: stripeCount + 2, Last: stripeCount + 3}).stripes(); len(got) != 2 || got[0] != 2 ||
		got[1] != 3 {
		t.Errorf("stripes %v", got)
	}
}

// Concurrent recounts of the same leaves correct each leaf once, without applying stale
// corrections.
func TestConcurrentRecounts(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	for i := range 100 {
		s.put(t, testKey(fmt.Sprint(i), ""), s.newWrite("v"))
	}
	for i := range 20 {
		k := leafIDForItem(AppendKey(nil, testKey(fmt.Sprint(i), "")))
		s.setLeafInMemory(k, s.engine.merkleLeaves.get(k).plus(Leaf{ItemHash([]byte("x"), causal.Digest{}), 1}))
	}
	var wg sync.WaitGroup
	var wrong [3]int
	for i, r := range []LeafRange{
		{WholeStore: true}, {Bucket: 7, Last: LeafCount - 1}, {Bucket: 7, Last: LeafCount - 1},
	} {
		wg.Go(func() {
			found, err := s.MerkleTrees().Recount(context.Background(), r,
				func(int) error { runtime.Gosched(); return nil })
			if err != nil {
				t.Error(err)
			}
			wrong[i] = found.CorrectedLeaves
		})
	}
	wg.Wait()
	if wrong[0]+wrong[1]+wrong[2] != 20 {
		t.Errorf("%v leaves were wrong, want 20 in all", wrong)
	}
	s.checkMerkleLeaves(t)
}
