package storage

import (
	"context"
	crand "crypto/rand"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// slowReads makes each read from a file take a millisecond, and counts the reads in flight.
type slowReads struct {
	enabled        atomic.Bool
	inFlight, peak atomic.Uint64
}

func (r *slowReads) newFS() vfs.FS {
	return errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileReadAt && r.enabled.Load() {
			storeMax(&r.peak, r.inFlight.Add(1))
			time.Sleep(time.Millisecond)
			r.inFlight.Add(^uint64(0))
		}
		return nil
	}))
}

// storeHinted stores uncached items of the given sizes in SSTables, and returns their hints.
func (s *testStore) storeHinted(t *testing.T, sizes []int) []Hint {
	t.Helper()
	for i, size := range sizes {
		value := make([]byte, size)
		_, _ = crand.Read(value)
		s.merge(t, MergeRequest{
			Key: testKey(fmt.Sprint("k", i), ""), State: s.remoteState(t, string(value)), FallbackFor: testNodeID(1),
			BypassCache: true,
		})
	}
	must(t, dbOf(s.engine).Flush())
	hints, err := s.HintStore().List(testNodeID(1), nil, len(sizes))
	must(t, err)
	return hints
}

func repeatedSizes(n int, pattern ...int) (sizes []int) {
	for i := range n {
		sizes = append(sizes, pattern[i%len(pattern)])
	}
	return sizes
}

func (s *testStore) deliverHints(t *testing.T, hints []Hint) {
	t.Helper()
	acks := make([]HintAck, len(hints))
	for i, h := range hints {
		state, pending, err := s.HintStore().ItemState(t.Context(), h)
		if err != nil || !pending {
			t.Errorf("ItemState: %t, %v", pending, err)
		}
		acks[i] = HintAck{Hint: h, SentDigest: state.Digest()}
	}
	_, errs := s.HintStore().Ack(t.Context(), acks)
	if err := errors.Join(errs...); err != nil {
		t.Error(err)
	}
}

// Each step of a handoff reads its items in parallel and once, blocks no write meanwhile, and leaves
// the item cache alone.
func TestHandoffReadsItemsBeforeLocking(t *testing.T) {
	const size = 40
	steps := map[string]func(*testing.T, *testStore, []Hint) (run func()){
		"sender": func(t *testing.T, s *testStore, hints []Hint) func() {
			return func() { s.deliverHints(t, hints[:s.HintStore().Prefetch(t.Context(), hints, 1<<20)]) }
		},
		"acknowledgment alone": func(t *testing.T, s *testStore, hints []Hint) func() {
			acks := make([]HintAck, len(hints))
			for i, h := range hints {
				acks[i].Hint = h
			}
			return func() { s.HintStore().Ack(t.Context(), acks) }
		},
		"target": func(t *testing.T, s *testStore, hints []Hint) func() {
			merges := make([]MergeRequest, len(hints))
			for i, h := range hints {
				merges[i] = MergeRequest{Key: h.Key, State: s.remoteState(t, "new"), BypassCache: true}
			}
			return func() {
				s.Prefetch(t.Context(), merges)
				if err := errors.Join(s.Merge(t.Context(), merges)...); err != nil {
					t.Error(err)
				}
			}
		},
	}
	for name, prepare := range steps {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var disk slowReads
				s := openTestStore(t, disk.newFS(), withItemCache(64<<20))
				hints := s.storeHinted(t, repeatedSizes(size, 5<<10))
				_, _, err := s.HintStore().ItemState(t.Context(), hints[0]) // opens the files
				must(t, err)
				run := prepare(t, s, hints)
				synctest.Wait()
				before := s.Metrics().RecordsExamined
				disk.enabled.Store(true)
				defer disk.enabled.Store(false)
				var step sync.WaitGroup
				step.Go(run)
				stripes := sortedStripes(size, func(i int) uint64 { return hints[i].Key.Token })
				for synctest.Wait(); disk.inFlight.Load() > 0; synctest.Wait() {
					for _, i := range stripes {
						if len(s.engine.stripes[i].latch) > 0 {
							t.Errorf("stripe %d is locked during a disk read", i)
						}
					}
					time.Sleep(time.Millisecond)
				}
				step.Wait()
				m := s.Metrics()
				if n := disk.peak.Load(); n < size/4 {
					t.Errorf("at most %d disk reads were in flight for %d items", n, size)
				}
				if n := m.RecordsExamined - before; n > size*5/4 || m.ItemCacheBytes != 0 {
					t.Errorf("read %d records for %d items, and cached %d bytes", n, size, m.ItemCacheBytes)
				}
			})
		})
	}
}

// A client's write to an item passes the prefetch of that item, and the merge keeps the write.
func TestWritePassesPrefetch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var disk slowReads
		s := openTestStore(t, disk.newFS(), withItemCache(-1))
		hints := s.storeHinted(t, repeatedSizes(20, 5<<10))
		k := testKey("in the memtable", "")
		s.put(t, k, s.newWrite("old"))
		s.get(t, hints[0].Key) // opens the files
		merges := []MergeRequest{{Key: k, State: s.remoteState(t, "hinted"), BypassCache: true}}
		for _, h := range hints {
			merges = append(merges, MergeRequest{Key: h.Key, State: s.remoteState(t, "hinted"), BypassCache: true})
		}
		s.get(t, k)
		disk.enabled.Store(true)
		defer disk.enabled.Store(false)
		var prefetch sync.WaitGroup
		prefetch.Go(func() { s.Prefetch(t.Context(), merges) })
		synctest.Wait()
		s.put(t, k, s.newWrite("client"))
		if disk.inFlight.Load() == 0 {
			t.Error("the write waited for the prefetch")
		}
		prefetch.Wait()
		must(t, errors.Join(s.Merge(t.Context(), merges)...))
		if got := s.get(t, k); merges[0].Prefetched == nil || len(got.Versions) != 3 {
			t.Errorf("the item has the values %q", joinedValues(got))
		}
	})
}

func TestMergeIgnoresOutdatedPrefetch(t *testing.T) {
	k := testKey("p", "")
	tests := map[string]struct {
		exists bool
		change func(*testing.T, *testStore, *MergeRequest)
		want   int // versions after the merge
	}{
		"created":     {false, func(t *testing.T, s *testStore, _ *MergeRequest) { s.put(t, k, s.newWrite("b")) }, 2},
		"new sibling": {true, func(t *testing.T, s *testStore, _ *MergeRequest) { s.put(t, k, s.newWrite("b")) }, 3},
		"bucket dropped": {true, func(t *testing.T, s *testStore, _ *MergeRequest) {
			must(t, s.DropBucket(t.Context(), k.Bucket))
		}, 1},
		"another key": {true, func(_ *testing.T, _ *testStore, m *MergeRequest) { m.Key.Sort = []byte("other") }, 1},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			s := openTestStore(t, vfs.NewMem(), withItemCache(-1))
			if test.exists {
				s.merge(t, MergeRequest{Key: k, State: s.remoteState(t, "a")})
			}
			merges := []MergeRequest{{Key: k, State: s.remoteState(t, "merged"), BypassCache: true}}
			s.Prefetch(t.Context(), merges)
			test.change(t, s, &merges[0])
			s.merge(t, merges[0])
			if got := s.get(t, merges[0].Key); merges[0].Prefetched == nil || len(got.Versions) != test.want {
				t.Errorf("the item has the values %q, want %d", joinedValues(got), test.want)
			}
		})
	}
}

// A write may hold the latch already when the prefetch reads the item.
func TestPrefetchDuringWriteIsOutdated(t *testing.T) {
	s := openTestStore(t, vfs.NewMem(), withItemCache(-1))
	k := testKey("p", "")
	merges := []MergeRequest{{Key: k, State: s.remoteState(t, "merged"), BypassCache: true}}
	written := []MergeRequest{{Key: k, State: s.remoteState(t, "written")}}
	stripes := []int{stripeIndex(k.Token)}
	must(t, s.engine.lockStripes(t.Context(), stripes...))
	s.Prefetch(t.Context(), merges)
	_, err := s.applyMerges(written, make([]error, 1), stripes, false)
	s.engine.stripes.unlock(stripes...)
	must(t, err)
	s.merge(t, merges[0])
	wantValues(t, s.get(t, k), "merged,written")
}

func TestAckIgnoresOutdatedPrefetch(t *testing.T) {
	s := openTestStore(t, vfs.NewMem(), withItemCache(-1))
	hints := s.storeHinted(t, []int{10})
	s.HintStore().Prefetch(t.Context(), hints, 1<<20)
	sent, _, err := s.HintStore().ItemState(t.Context(), hints[0])
	must(t, err)
	s.merge(t, MergeRequest{Key: hints[0].Key, State: s.remoteState(t, "later")})
	if s.mustAckHint(t, hints[0], sent.Digest(), true) {
		t.Error("the hint of a changed item was deleted")
	}
}

// Batches of mixed sizes stay within their memory, and still load every value only once.
func TestPrefetchRespectsBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const maxBytes = 64 << 10
		s := openTestStore(t, vfs.NewMem(), withItemCache(-1))
		sizes := repeatedSizes(30, 500, 30<<10, 500, 20<<10, 20<<10, 100<<10)
		hints, total := s.storeHinted(t, sizes), 0
		for _, size := range sizes {
			total += size
		}
		synctest.Wait()
		before := s.Metrics().BytesRead
		for len(hints) > 0 {
			n := s.HintStore().Prefetch(context.Background(), hints, maxBytes)
			var inBatch, ahead int
			for i, h := range hints {
				if i < n {
					inBatch += len(h.prefetched.value)
				} else {
					ahead += len(h.prefetched.value)
				}
			}
			if n == 0 || n > 1 && inBatch > maxBytes || ahead > maxBytes {
				t.Fatalf("loaded %d bytes for %d hints, and %d bytes for later ones", inBatch, n, ahead)
			}
			s.deliverHints(t, hints[:n])
			hints = hints[n:]
		}
		if read := int(s.Metrics().BytesRead - before); read < total || read > total*11/10 {
			t.Errorf("read %d bytes for values of %d", read, total)
		}
	})
}

func TestBypassKeepsCachedItem(t *testing.T) {
	s := openTestStore(t, vfs.NewMem(), withItemCache(8<<20))
	k := testKey("popular", "")
	s.put(t, k, s.newWrite("one"))
	s.merge(t, MergeRequest{Key: k, State: s.remoteState(t, "two"), BypassCache: true})
	if state, _, _, cached := s.GetCached(k, false); !cached || len(state.Versions) != 2 {
		t.Errorf("cached: %t, with the values %q", cached, joinedValues(state))
	}
}

// A peer must not receive a state that a power loss could still undo.
func TestListedStatesWaitForDurability(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	k := testKey("p", "")
	s.put(t, k, s.newWrite("v"))
	errSync := errors.New("the fsync failed")
	failed := &inFlightCommit{done: make(chan struct{})}
	failed.finish(errSync)
	s.engine.stripes[stripeIndex(k.Token)].lastSyncCommit.Store(failed)
	var listed LeafItem
	scan := LeafScan{Buckets: []uint64{k.Bucket}, Last: LeafCount - 1}
	_, scanErr := s.MerkleTrees().Scan(t.Context(), scan, func(item *ScannedItem) (bool, error) {
		listed = item.Clone(true)
		wantValues(t, item.State(), "v")
		return true, nil
	})
	if _, err := listed.Record.State(t.Context()); !errors.Is(scanErr, errSync) || !errors.Is(err, errSync) {
		t.Errorf("the scan returned %v and the listed record %v, want the result of the commit", scanErr, err)
	}
}
