package storage

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
)

// The store reads the wall clock for each put, under its latch. Here that takes fake time and no
// processor, so the mean number of sleepers is the parallelism that the latches allow on any machine.
func TestBatchesRunInParallel(t *testing.T) {
	for _, size := range []int{20, 150, MaxBatchPuts} {
		t.Run(fmt.Sprint(size, " items"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const writers, rounds = 32, 3
				s := openTestStore(t, vfs.NewMem(), func(o *Options) { o.MemTableBytes = 64 << 20 })
				var slept atomic.Int64
				clock := causal.NewClock(func() time.Time {
					time.Sleep(time.Microsecond)
					slept.Add(int64(time.Microsecond))
					return s.time.now()
				}, time.Second, 0)
				clock.RaiseBound(causal.MaxHLC)
				s.engine.clock.Store(clock)
				start := time.Now()
				var running sync.WaitGroup
				for w := range writers {
					running.Go(func() {
						for round := range rounds {
							puts := s.newPuts(fmt.Sprint(w, "-", round, "-"), size, "v")
							if n := countWritten(s.putBatch(t, puts)); n != size {
								t.Errorf("wrote %d of %d items", n, size)
							}
						}
					})
				}
				running.Wait()
				parallelism := float64(slept.Load()) / float64(time.Since(start))
				t.Logf("the parallelism is %.1f", parallelism)
				if parallelism < 8 {
					t.Error("want a parallelism of at least 8")
				}
				s.checkMerkleLeaves(t)
			})
		})
	}
}

// Each part is a Pebble commit, which has a fixed cost.
func TestContendedBatchesHaveFewParts(t *testing.T) {
	for size, limit := range map[int]float64{20: 2.8, 150: 8.5, MaxBatchPuts: 19} {
		synctest.Test(t, func(t *testing.T) {
			const writers, rounds = 32, 5
			s := openTestStore(t, vfs.NewMem())
			var parts atomic.Int64
			var running sync.WaitGroup
			for w := range writers {
				running.Go(func() {
					for round := range rounds {
						puts := s.newPuts(fmt.Sprint(w, "-", round, "-"), size, "v")
						token := func(i int) uint64 { return puts[i].Key.Token }
						must(t, s.engine.forEachPart(t.Context(), size, token, func(part latchedPart) error {
							parts.Add(1)
							time.Sleep(time.Duration(len(part.stripes)))
							return nil
						}))
					}
				})
			}
			running.Wait()
			mean := float64(parts.Load()) / (writers * rounds)
			t.Logf("a batch of %d items has %.1f parts", size, mean)
			if mean > limit {
				t.Errorf("want at most %.1f parts", limit)
			}
		})
	}
}

// Neither the time spent on earlier parts nor a stuck latch is a reason to skip a put whose latch is free.
func TestSlowBatchSkipsOnlyBusyItems(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openTestStore(t, vfs.NewMem())
		clock := causal.NewClock(func() time.Time {
			time.Sleep(time.Millisecond)
			return s.time.now()
		}, time.Second, 0)
		clock.RaiseBound(causal.MaxHLC)
		s.engine.clock.Store(clock)
		puts := s.newPuts("k", 250, "v")
		for i := range puts {
			puts[i].FromClientBatch = false
		}
		busy := sortedStripes(len(puts), func(i int) uint64 { return puts[i].Key.Token })[0]
		must(t, s.engine.lockStripes(t.Context(), busy))
		defer s.engine.stripes.unlock(busy)
		for i, r := range s.putBatch(t, puts) {
			if want := stripeIndex(puts[i].Key.Token) != busy; r.Written != want {
				t.Fatalf("put %d has Written %t, want %t", i, r.Written, want)
			}
		}
	})
}

func TestDiskFillsBetweenParts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size, busy = 10, 4
		fs := vfs.NewCrashableMem()
		s := openWithDiskReserve(t, fs)
		puts := s.newPuts("k", size, "v")
		release := s.holdLatch(t, puts[busy].Key)
		time.AfterFunc(time.Millisecond, func() {
			s.setFreeEighths(fs, 7)
			release()
		})
		results := s.putBatch(t, puts)
		restarted := openTestStore(t, fs.CrashClone(vfs.CrashCloneCfg{}))
		for i, r := range results {
			if r.Written != (i != busy) {
				t.Errorf("put %d has Written %t", i, r.Written)
			}
			if r.State.Digest() != restarted.get(t, puts[i].Key).Digest() {
				t.Errorf("the result of put %d is not the durable state", i)
			}
		}
		s.checkMerkleLeaves(t)
	})
}

func TestSegmentEndsBetweenParts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openTestStore(t, vfs.NewMem())
		s.overwrite(t, testKey("old", ""), "v")
		must(t, s.BackupChangeLog().Start(t.Context(), s.clock.Latest()))
		release := s.holdLatch(t, testKey("k0", ""))
		var writer sync.WaitGroup
		writer.Go(func() { s.putBatch(t, s.newPuts("k", 2, "v")) })
		synctest.Wait()
		first := s.finishSegment(t)
		release()
		writer.Wait()
		s.wantSegmentItems(t, first, map[string]string{"k1": "v"})
		s.wantSegmentItems(t, s.finishSegment(t), map[string]string{"k0": "v"})
		if at := s.get(t, testKey("k0", "")).MaxHLC(); at <= first.End {
			t.Errorf("the second part has the timestamp %v, within the segment that ended at %v", at, first.End)
		}
	})
}

// holdLatch acquires the latch of k.
func (s *testStore) holdLatch(t *testing.T, k Key) (release func()) {
	must(t, s.engine.lockStripes(t.Context(), stripeIndex(k.Token)))
	return func() { s.engine.stripes.unlock(stripeIndex(k.Token)) }
}

func TestMergeProceedsPastBusyLatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openTestStore(t, vfs.NewMem())
		busy, free := testKey("busy", ""), testKey("free", "")
		invalid := busy
		invalid.Sort = make([]byte, 1<<20)
		var merges []MergeRequest
		for _, k := range []Key{busy, free, invalid, busy, free} {
			merges = append(merges, MergeRequest{Key: k, State: s.remoteState(t, "v"), Sync: true})
		}
		release := s.holdLatch(t, busy)
		done := make(chan []error)
		go func() { done <- s.Merge(t.Context(), merges) }()
		synctest.Wait()
		if got := joinedValues(s.get(t, free)); got != "v,v" {
			t.Errorf("while another latch is busy, the free item holds %q", got)
		}
		release()
		for i, err := range <-done {
			if (err != nil) != (i == 2) {
				t.Errorf("merge %d returned %v", i, err)
			}
			if merges[i].IsSoleVersion != (i < 2) {
				t.Errorf("merge %d has IsSoleVersion %t", i, merges[i].IsSoleVersion)
			}
		}
		wantValues(t, s.get(t, busy), "v,v")

		defer s.holdLatch(t, busy)()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if errs, _ := s.StartMerge(ctx, merges); !errors.Is(errs[0], context.DeadlineExceeded) {
			t.Errorf("a merge that never got its latch returned %v", errs[0])
		}
	})
}

func TestPutBatchReportsEarlierPartsAfterError(t *testing.T) {
	const size, busy = 10, 4
	for name, c := range map[string]struct {
		bound causal.HLC
		hold  time.Duration
	}{
		"deadline":    {causal.MaxHLC, time.Minute},
		"clock bound": {causal.NewHLC(testStartMillis, size-2), time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := openTestStore(t, vfs.NewMem())
				clock := causal.NewClock(s.time.now, time.Second, 0)
				clock.RaiseBound(c.bound)
				s.engine.clock.Store(clock)
				puts := s.newPuts("k", size, "v")
				time.AfterFunc(c.hold, s.holdLatch(t, puts[busy].Key))
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				results, _, err := s.PutBatch(ctx, puts)
				must(t, err)
				for i, r := range results {
					if r.Written != (i != busy) {
						t.Errorf("put %d has Written %t", i, r.Written)
					}
					if r.State.Digest() != s.get(t, puts[i].Key).Digest() {
						t.Errorf("the result of put %d is not the stored state", i)
					}
				}
			})
		})
	}
}

// Puts and merges add siblings to the same items, while latches come and go.
func TestSplitBatchesSurviveCrash(t *testing.T) {
	withAndWithoutIndex(t, func(t *testing.T, setUp, check func(*testStore, testing.TB)) {
		synctest.Test(t, func(t *testing.T) {
			const writers, size = 6, 60
			fs := vfs.NewCrashableMem()
			s := openTestStore(t, fs)
			setUp(s, t)
			items := s.newPuts("k", size, "")
			for i, stripe := range sortedStripes(size/2, func(i int) uint64 { return items[2*i].Key.Token }) {
				must(t, s.engine.lockStripes(t.Context(), stripe))
				time.AfterFunc(time.Duration(size-i)*time.Microsecond, func() { s.engine.stripes.unlock(stripe) })
			}
			var running sync.WaitGroup
			for w := range writers / 2 {
				running.Go(func() { s.putBatch(t, s.newPuts("k", size, fmt.Sprintf(`"put %d"`, w))) })
				running.Go(func() { s.mergeBatch(t, s.newPuts("k", size, fmt.Sprintf(`"merge %d"`, w))) })
			}
			running.Wait()
			for _, s := range []*testStore{openTestStore(t, fs.CrashClone(vfs.CrashCloneCfg{})), s} {
				if slices.ContainsFunc(items, func(p PutRequest) bool { return len(s.get(t, p.Key).Versions) != writers }) {
					t.Error("an item lacks an acknowledged version")
				}
				s.checkMerkleLeaves(t)
				check(s, t)
			}
		})
	})
}

func BenchmarkConcurrentBatches(b *testing.B) {
	s := openTestStore(b, vfs.NewMem(), func(o *Options) { o.MemTableBytes = 64 << 20 })
	var batches atomic.Int64
	b.SetParallelism(8)
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			s.putBatch(b, s.newPuts(fmt.Sprint(batches.Add(1), "-"), 150, "v"))
		}
	})
}
