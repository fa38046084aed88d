package transfer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// runWithFixture runs a test in fake time.
func runWithFixture(t *testing.T, f func(*testing.T, *streamFixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { f(t, newStreamFixture(t)) })
}

// A new streaming run clears the previous run's last error but keeps the error count.
func TestNewRunClearsLastError(t *testing.T) {
	var all progressStats
	all.recordError(errors.New("away"))
	all.begin(nil, time.Time{})
	if all.progress.LastError != "" || all.progress.Errors != 1 {
		t.Errorf("a new run starts with progress %+v", all.progress)
	}
}

func TestStreamRanges(t *testing.T) {
	runWithFixture(t, func(t *testing.T, r *streamFixture) {
		r.fillSources()
		r.setWatermarks(r.sources[nodeID(1)], 700, 0)
		r.setWatermarks(r.sources[nodeID(2)], 600, 0)
		p := r.streamToEnd()
		r.requireItemsFrom(1, 2, 3) // every item is on two sources, so any two cover all items
		got := p.Progress()
		// Items that both sources have are sent only once.
		if got.PlannedRanges != 1 || got.CompletedRanges != 1 || got.Items != 1200 ||
			got.BytesSinceStartup < 900*2<<10 || got.BytesSinceStartup > 950*2<<10 ||
			got.Errors != 0 || got.BytesLeft != 0 || len(got.ActiveSources) != 0 {
			t.Errorf("progress %+v", got)
		}
		if c := r.store.WatermarksFor(3, 0); c.LowWatermark != 700 || c.GCThreshold != 0 {
			t.Errorf("watermarks %+v, want the highest low watermark of the sources", c)
		}
		if left, err := r.store.TransferLog().Progress(r.streamTask.Transfer); err != nil || len(left) != 0 {
			t.Errorf("cursors are left: %v, %v", left, err)
		}
	})
}

// An existing owner receives only the items that differ, including items for which it has an older
// version or a version that the source lacks.
func TestExistingOwnerFetchesDifferences(t *testing.T) {
	runWithFixture(t, func(t *testing.T, r *streamFixture) {
		r.fillSourcesWith(2000, 1<<10)
		items, _, err := r.sources[nodeID(1)].Range(t.Context(), storage.RangeRequest{Bucket: bucket})
		for _, item := range items {
			k, bad := storage.DecodeRangeKey(bucket, item.Key)
			err = errors.Join(err, bad, errors.Join(r.store.Merge(t.Context(),
				[]storage.MergeRequest{{Key: k, State: item.State, Group: 3}})...))
		}
		if err != nil {
			t.Fatal(err)
		}
		r.putOnSources("new", 10, 1)
		r.putOnSources("own", 10)
		r.merge(r.store, "own", r.putOnSources("own", 10))
		older := r.putOnSources("changed", 10, 1)
		r.merge(r.store, "changed", older)
		r.putOnSources("changed", 10, 1)
		r.streamTask.SelfIsSource, r.streamTask.Sources, r.streamTask.State = true, r.streamTask.Sources[:1], ReplicaComplete
		got := r.streamToEnd().Progress()
		if got.BytesSinceStartup > 1400*100 {
			t.Errorf("%d bytes were fetched", got.BytesSinceStartup)
		}
		r.requireItemsFrom(1)
		for _, req := range r.requests {
			if len(req.Have) == 0 && !req.Compare {
				t.Error("a page request lists no hashes of local items")
			}
		}
		many := r.requests[1]
		many.Have = make([]uint64, MaxPageItems+1)
		if _, err := ParseRange(many); !errors.Is(err, ErrInvalidPage) {
			t.Errorf("asked with %d hashes: %v", len(many.Have), err)
		}
	})
}

// The new owner adopts the watermark of a source's first page. A later watermark does not cover the
// pages that were read before it.
func TestWatermarkFromFirstPage(t *testing.T) {
	runWithFixture(t, func(t *testing.T, r *streamFixture) {
		r.fillSources()
		r.setWatermarks(r.sources[nodeID(1)], 50, 0)
		r.interceptReply = func(ring.NodeID, *peerpb.PullRangeReply, *error) {
			r.setWatermarks(r.sources[nodeID(1)], causal.HLC(50+len(r.requests)), 0)
		}
		r.streamToEnd()
		if c := r.store.WatermarksFor(3, 0); c.LowWatermark != 50 {
			t.Errorf("watermarks: %+v", c)
		}
	})
}

// The new owner crashes at each page in turn. It resumes from its checkpoint and marks the range
// complete only when it has every item.
func TestCrashAtEachPage(t *testing.T) {
	for at, crashed := 1, true; crashed; at++ {
		crashed = testCrashAtPage(t, at, 1)
	}
}

// Like TestCrashAtEachPage, but with buffering: pages that were not yet merged are fetched again.
func TestCrashWhileBuffering(t *testing.T) {
	for at, crashed := 1, true; crashed; at++ {
		crashed = testCrashAtPage(t, at, 3*MaxPageBytes)
	}
}

func testCrashAtPage(t *testing.T, at int, saveBytes int64) (crashed bool) {
	t.Helper()
	runWithFixture(t, func(t *testing.T, r *streamFixture) {
		r.fillSources()
		r.checkpointThreshold = saveBytes
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		r.interceptReply = func(_ ring.NodeID, _ *peerpb.PullRangeReply, _ *error) {
			if len(r.requests) == at {
				crashed = true
				cancel()
			}
		}
		if err := r.newStreamer().Stream(ctx, 6, []Task{r.streamTask}); (err != nil) != crashed {
			t.Fatalf("page %d: %v", at, err)
		}
		if !crashed {
			return
		}
		r.crashAndReopen()
		if r.isRangeComplete() {
			t.Fatalf("complete after page %d", at)
		}
		r.interceptReply, r.requests = nil, nil
		r.streamToEnd()
		r.requireItemsFrom(1, 2, 3)
		pages := slices.DeleteFunc(r.requests, func(req *peerpb.PullRange) bool { return req.Compare })
		resumed := len(pages) == 0 || pages[0].After != nil || !r.isFullRange(pages[0])
		if saveBytes == 1 && at > 1 && at%6 != 0 && !resumed && len(pages) > 12-at+1 {
			t.Errorf("after a crash at page %d, streaming started over: %d more pages", at, len(pages))
		}
	})
	return crashed
}

// mergeRecorder records the item count of each merge, separately for regular and bulk merges.
type mergeRecorder struct {
	*storage.Store
	regularSizes, bulkSizes []int
}

func (m *mergeRecorder) StartMerge(ctx context.Context, merges []storage.MergeRequest) ([]error, storage.Commit) {
	m.regularSizes = append(m.regularSizes, len(merges))
	return m.Store.StartMerge(ctx, merges)
}

func (m *mergeRecorder) StartBulkMerge(ctx context.Context, merges []storage.MergeRequest) ([]error, storage.Commit) {
	m.bulkSizes = append(m.bulkSizes, len(merges))
	return m.Store.StartBulkMerge(ctx, merges)
}

// Without client load, pages are buffered and merged in bulk. With client load, whether local or at
// a source, each page is merged on arrival.
func TestPagesAreBufferedOnlyWhenIdle(t *testing.T) {
	for name, c := range map[string]struct {
		clients, sources, untimed, wantBuffered bool
	}{
		"no clients":          {wantBuffered: true},
		"clients":             {clients: true},
		"clients of a source": {sources: true},
		"batches at a source": {untimed: true},
	} {
		t.Run(name, func(t *testing.T) {
			runWithFixture(t, func(t *testing.T, r *streamFixture) {
				r.fillSourcesWith(3000, 2<<10)
				r.checkpointThreshold = 4 * MaxPageBytes
				if c.clients {
					r.simulateClients()
				}
				r.interceptReply = func(_ ring.NodeID, page *peerpb.PullRangeReply, _ *error) {
					page.Clients, page.ClientTraffic = c.sources, c.untimed
				}
				store := &mergeRecorder{Store: r.store}
				p := r.newStreamer()
				p.opts.Store = store
				if err := p.Stream(t.Context(), 6, []Task{r.streamTask}); err != nil {
					t.Fatal(err)
				}
				r.requireItemsFrom(1, 2, 3)
				const page = MaxPageBytes / (2 << 10)
				if most := slices.Max(append(store.bulkSizes, 0)); c.wantBuffered &&
					(len(store.regularSizes) > 0 || most < 3*page || most > 5*page) {
					t.Errorf("regular merge sizes %v, bulk merge sizes %v", store.regularSizes, store.bulkSizes)
				}
				if !c.wantBuffered && (len(store.bulkSizes) > 0 || slices.Max(store.regularSizes) > page) {
					t.Errorf("under client load: regular merge sizes %v, bulk merge sizes %v", store.regularSizes, store.bulkSizes)
				}
			})
		})
	}
}

// The commit of a rebalance interrupts the streams of the new owners.
func TestInterruptedStreamKeepsDistantPages(t *testing.T) {
	runWithFixture(t, func(t *testing.T, r *streamFixture) {
		r.fillSourcesWith(6*MaxPageItems, 1)
		r.checkpointThreshold, r.opts.Members = 4<<20, distantMembers{r}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		r.interceptReply = func(_ ring.NodeID, _ *peerpb.PullRangeReply, err *error) {
			if len(r.requests) == 3 {
				cancel()
				*err = ctx.Err()
			}
		}
		if err := r.newStreamer().Stream(ctx, 6, []Task{r.streamTask}); !errors.Is(err, context.Canceled) {
			t.Fatalf("got %v, want a canceled stream", err)
		}
		if _, items := rangeHashes(r.store, []uint64{bucket}, r.streamTask.Transfer); items != 2*MaxPageItems {
			t.Errorf("%d items are stored, want the %d of two pages", items, 2*MaxPageItems)
		}
	})
}

func TestBufferOfSmallItemsIsBounded(t *testing.T) {
	runWithFixture(t, func(t *testing.T, r *streamFixture) {
		r.fillSourcesWith(2*maxBufferedItems, 1)
		r.checkpointThreshold = 4 << 20
		store := &mergeRecorder{Store: r.store}
		p := r.newStreamer()
		p.opts.Store = store
		if err := p.Stream(t.Context(), 6, []Task{r.streamTask}); err != nil {
			t.Fatal(err)
		}
		r.requireItemsFrom(1, 2, 3)
		if slices.Max(store.bulkSizes) >= maxBufferedItems+MaxPageItems {
			t.Errorf("bulk merge sizes %v", store.bulkSizes)
		}
	})
}

// If a source fails mid-stream, the streamer switches to another. If the source recovers, the
// streamer resumes from its cursor.
func TestSourceFailure(t *testing.T) {
	runWithFixture(t, func(t *testing.T, r *streamFixture) {
		r.fillSources()
		r.interceptReply = func(from ring.NodeID, _ *peerpb.PullRangeReply, err *error) {
			if from == nodeID(1) && len(r.requests) == 2 {
				r.down[nodeID(1)] = true
				*err = errors.New("connection lost")
			}
		}
		r.streamToEnd()
		r.requireItemsFrom(2, 3)
		if last := r.requestSources[len(r.requestSources)-1]; last != nodeID(3) {
			t.Errorf("the last request went to %v", last)
		}
	})
	runWithFixture(t, func(t *testing.T, r *streamFixture) {
		r.fillSources()
		r.streamTask.Sources = r.streamTask.Sources[:2]
		r.interceptReply = func(_ ring.NodeID, _ *peerpb.PullRangeReply, err *error) {
			if len(r.requests) == 2 {
				*err = errors.New("it was restarted")
			}
		}
		r.streamToEnd()
		r.requireItemsFrom(1, 2)
		begun := 0
		for _, req := range r.requests {
			if req.After == nil && !req.Compare {
				begun++
			}
		}
		if begun != 2 {
			t.Errorf("%d requests without a cursor, want one per source", begun)
		}
	})
}

var errStale = errors.New("stale")

// A change of owners discards earlier progress, for both partly and fully read sources.
func TestStaleEpochDuringStreaming(t *testing.T) {
	runWithFixture(t, func(t *testing.T, r *streamFixture) {
		r.fillSources()
		r.interceptReply = func(from ring.NodeID, _ *peerpb.PullRangeReply, err *error) {
			if from != nodeID(1) && len(r.requests) > 7 {
				*err = errStale
			}
		}
		r.requireStuck(errStale)
		r.interceptReply, r.requests = nil, nil
		r.streamTask.OwnersChangedEpoch = 7
		if _, err := r.streamWithTimeout(7, time.Hour); err != nil {
			t.Fatal(err)
		}
		begun := map[int]bool{}
		for i, req := range r.requests {
			if req.After == nil && !req.Compare {
				begun[i] = true
			}
		}
		if len(begun) != 2 {
			t.Errorf("%d sources were read from the start, want 2: old and new owners do not form a quorum", len(begun))
		}
	})
	runWithFixture(t, func(t *testing.T, r *streamFixture) { // progress is kept if the owners are unchanged
		r.fillSources()
		r.interceptReply = func(from ring.NodeID, _ *peerpb.PullRangeReply, err *error) {
			if from != nodeID(1) {
				*err = errStale
			}
		}
		r.requireStuck(errStale)
		r.interceptReply, r.requests, r.requestSources = nil, nil, nil
		if _, err := r.streamWithTimeout(7, time.Hour); err != nil || slices.Contains(r.requestSources, nodeID(1)) {
			t.Errorf("source 1 was read again, %v", err)
		}
	})
}

// Completion is tracked per origin epoch: a range that is complete for one origin must be streamed
// again for another.
func TestCompletionIsPerOriginEpoch(t *testing.T) {
	runWithFixture(t, func(t *testing.T, r *streamFixture) {
		r.fillSources()
		r.streamToEnd()
		r.streamTask.OriginEpoch, r.streamTask.OwnersChangedEpoch = 7, 7
		if r.isRangeComplete() {
			t.Fatal("the range is complete for an origin epoch that was never streamed")
		}
		r.putOnSources("new", 10, 1, 2)
		if _, err := r.streamWithTimeout(7, time.Hour); err != nil || !r.isRangeComplete() {
			t.Fatal(err)
		}
		r.requireItemsFrom(1, 2)
	})
}

func TestInvalidPagesAreRejected(t *testing.T) {
	foreign := &peerpb.ComparedItem{
		Key:   itemKey(9, storage.AppendRangeKey(nil, storageKey(9, "x"))),
		State: causal.AppendState(nil, causal.State{}),
	}
	wide, _ := causal.Mint(causal.Siblings, causal.State{}, 1, 1, causal.Write{Value: make([]byte, MaxPageBytes/2)})
	large := causal.AppendState(nil, wide)
	var many []*peerpb.ComparedItem // each item is valid on its own
	for i := range MaxPageItems + 1 {
		key := itemKey(bucket, storage.AppendRangeKey(nil, storageKey(bucket, fmt.Sprint(i))))
		many = append(many, &peerpb.ComparedItem{Key: key, State: causal.AppendState(nil, causal.State{})})
	}
	slices.SortFunc(many, func(a, b *peerpb.ComparedItem) int { return bytes.Compare(a.Key, b.Key) })
	for name, c := range map[string]struct {
		change       func(*peerpb.PullRangeReply)
		wantErr      error
		keepChecksum bool // do not recompute the checksum
	}{
		"wrong checksum": {
			func(p *peerpb.PullRangeReply) { p.Items[0].State[0] ^= 1 }, ErrInvalidPage, true,
		},
		"an item less": {func(p *peerpb.PullRangeReply) { p.Items = p.Items[1:] }, ErrInvalidPage, true},
		"no progress":  {func(p *peerpb.PullRangeReply) { p.Items, p.More = nil, true }, ErrInvalidPage, false},
		"out of order": {func(p *peerpb.PullRangeReply) { p.Items[0], p.Items[1] = p.Items[1], p.Items[0] }, ErrInvalidPage, false},
		"twice": {
			func(p *peerpb.PullRangeReply) { p.Items[1] = p.Items[0] }, ErrInvalidPage, false,
		},
		"no key":           {func(p *peerpb.PullRangeReply) { p.Items[0].Key = p.Items[0].Key[:5] }, ErrInvalidPage, false},
		"a state left out": {func(p *peerpb.PullRangeReply) { p.Items[0].State = nil }, ErrInvalidPage, false},
		"no state":         {func(p *peerpb.PullRangeReply) { p.Items[0].State = []byte("?") }, ErrInvalidPage, false},
		"outside of the range": {
			func(p *peerpb.PullRangeReply) { p.Items[0].Key[8] ^= 0x80 }, ErrInvalidPage, false,
		},
		"at a wrong token": {
			func(p *peerpb.PullRangeReply) { p.Items[0].Key[15] ^= 1 }, ErrInvalidPage, false,
		},
		"too many bytes":            {func(p *peerpb.PullRangeReply) { p.Items[0].State, p.Items[1].State = large, large }, ErrInvalidPage, false},
		"too many items":            {func(p *peerpb.PullRangeReply) { p.Items = many }, ErrInvalidPage, false},
		"impossible watermarks":     {func(p *peerpb.PullRangeReply) { p.Floor, p.PurgeLevel = 5, 6 }, ErrInvalidPage, false},
		"item of an unknown bucket": {func(p *peerpb.PullRangeReply) { p.Items = append(p.Items, foreign) }, ErrUnknownBucket, false},
	} {
		t.Run(name, func(t *testing.T) {
			runWithFixture(t, func(t *testing.T, r *streamFixture) {
				for i := range 9 {
					r.putOnSources(string(rune('a'+i)), 10, 1, 2, 3)
				}
				r.interceptReply = func(_ ring.NodeID, p *peerpb.PullRangeReply, _ *error) {
					if len(p.Items) == 0 {
						return
					}
					c.change(p)
					if !c.keepChecksum {
						p.Sum = Checksum(p.Items)
					}
				}
				r.requireStuck(c.wantErr)
				if n := len(storedItems(t, r.store)); n != 0 {
					t.Errorf("%d items were stored", n)
				}
			})
		})
	}
}

// A reply of a type unknown to this version must not be treated as an empty page.
func TestMismatchedReply(t *testing.T) {
	runWithFixture(t, func(t *testing.T, r *streamFixture) {
		r.opts.Fetcher = fetcherFunc(func(
			context.Context, ring.NodeID, uint64, *peerpb.PullRange,
		) (*peerpb.PullRangeReply, error) {
			return nil, nil
		})
		r.requireStuck(ErrInvalidPage)
	})
}

// A source does not count toward the required sources if it has a corrupt item, is rebuilding, or
// holds data of an unknown bucket.
func TestIneligibleSources(t *testing.T) {
	for name, c := range map[string]struct {
		injectFault func(*streamFixture, *storage.Store) error
		wantErr     error
		heal        func(*streamFixture, *storage.Store) error
	}{
		"damaged": {
			func(_ *streamFixture, s *storage.Store) error {
				return s.FaultInjector().InjectCorruption(context.Background(), storageKey(bucket, "p3"))
			}, ErrCorruptRange,
			func(r *streamFixture, s *storage.Store) error {
				ctx := context.Background()
				for _, key := range s.Quarantine().TakeCorruptKeys() {
					if _, err := s.Quarantine().AddCorruptRecord(ctx, key); err != nil {
						return err
					}
				}
				r.requireStuck(ErrCorruptRange) // a quarantined item also disqualifies the source
				state, err := r.sources[nodeID(2)].Get(ctx, storageKey(bucket, "p3"))
				if err == nil {
					_, err = s.Quarantine().Repair(ctx, storage.RepairRequest{
						Key: storageKey(bucket, "p3"), State: state,
					})
				}
				return err
			},
		},
		"rebuilding": {
			func(_ *streamFixture, s *storage.Store) error {
				return s.WatermarkStore().Set(context.Background(), 0, []storage.Watermarks{{Group: 3, Rebuilding: true}})
			}, ErrRebuilding,
			func(_ *streamFixture, s *storage.Store) error {
				return s.WatermarkStore().Set(context.Background(), 0, []storage.Watermarks{{Group: 3}})
			},
		},
		"unknown bucket": {
			func(r *streamFixture, s *storage.Store) error {
				state := r.putOnSources("x", 1, 3)
				return errors.Join(s.Merge(context.Background(),
					[]storage.MergeRequest{{Key: storageKey(8, "x"), State: state}})...)
			}, ErrUnknownBucket,
			func(_ *streamFixture, s *storage.Store) error { return s.DropBucket(context.Background(), 8) },
		},
	} {
		t.Run(name, func(t *testing.T) {
			runWithFixture(t, func(t *testing.T, r *streamFixture) {
				r.fillSources()
				first := r.sources[nodeID(1)]
				if err := c.injectFault(r, first); err != nil {
					t.Fatal(err)
				}
				r.down[nodeID(3)] = true
				r.requireStuck(c.wantErr)
				r.down[nodeID(3)] = false
				r.streamToEnd() // from the two others
				r.requireItemsFrom(2, 3)
				r.streamTask.OriginEpoch, r.down[nodeID(3)] = 9, true
				r.requireStuck(c.wantErr)
				if err := c.heal(r, first); err != nil {
					t.Fatal(err)
				}
				r.streamToEnd()
				r.requireItemsFrom(1, 2)
			})
		})
	}
}

// An owner's local replica counts as a source, except while it has corrupt items or is rebuilding.
func TestLocalReplicaAsSource(t *testing.T) {
	runWithFixture(t, func(t *testing.T, r *streamFixture) {
		r.fillSources()
		r.streamTask.SelfIsSource, r.streamTask.State = true, ReplicaComplete
		r.streamTask.Sources = r.streamTask.Sources[:1]
		r.merge(r.store, "own", r.putOnSources("own", 10))
		if err := r.store.FaultInjector().InjectCorruption(t.Context(), storageKey(bucket, "own")); err != nil {
			t.Fatal(err)
		}
		if _, err := r.store.Get(t.Context(), storageKey(bucket, "own")); err == nil {
			t.Fatal("reading the corrupt record succeeded")
		}
		for _, key := range r.store.Quarantine().TakeCorruptKeys() {
			if _, err := r.store.Quarantine().AddCorruptRecord(t.Context(), key); err != nil {
				t.Fatal(err)
			}
		}
		r.requireStuck(nil)
		if _, err := r.store.Quarantine().Repair(t.Context(),
			storage.RepairRequest{Key: storageKey(bucket, "own")}); err != nil {
			t.Fatal(err)
		}
		if err := r.store.WatermarkStore().Set(t.Context(), 0, []storage.Watermarks{{Group: 3, Rebuilding: true}}); err != nil {
			t.Fatal(err)
		}
		r.requireStuck(ErrRebuilding)
		r.setWatermarks(r.store, 0, 0)
		r.streamToEnd()
		r.requireItemsFrom(1)
	})
}

// Once an operator has accepted the loss of some replicas, the remaining sources suffice, even if
// there are none.
func TestStreamingWithLostReplicas(t *testing.T) {
	for left := range 2 {
		runWithFixture(t, func(t *testing.T, r *streamFixture) {
			r.putOnSources("a", 10, 1)
			r.putOnSources("b", 10, 2)
			r.streamTask.Sources = r.streamTask.Sources[:left]
			r.streamToEnd()
			if r.isVisible("a") != (left == 1) || r.isVisible("b") {
				t.Errorf("%d sources are left: a %v, b %v", left, r.isVisible("a"), r.isVisible("b"))
			}
		})
	}
	joint := must[*ring.Epoch](t)(ring.Genesis(planLayout(t, 1, 4, nil, 1, 2, 3)).Begin(
		planLayout(t, 2, 4, planLayout(t, 1, 4, nil, 1, 2, 3), 2, 3, 4),
	))
	tasks := Plan(joint, nodeID(4), majorityQuorums, nil, func(of ring.NodeID) bool { return of == nodeID(1) }, 0)
	if len(tasks) != 4 || len(tasks[0].Sources) != 2 || tasks[0].NumRequiredSources != 2 {
		t.Errorf("%+v", tasks)
	}
}

// Ranges that finish streaming while others are being finalized (watermarks advanced, marked
// complete) form the next batch. If a batch fails, its ranges are retried one by one, so a failing
// range does not block the rest.
func TestBatchedFinalization(t *testing.T) {
	const ranges = 64
	t.Run("all ranges succeed", func(t *testing.T) { testBatchedFinalization(t, ranges, ranges, 3) })
	t.Run("one range fails at first", func(t *testing.T) { testBatchedFinalization(t, ranges, 5, 2*ranges) })
}

func testBatchedFinalization(t *testing.T, ranges, bad, maxCalls int) {
	runWithFixture(t, func(t *testing.T, r *streamFixture) {
		r.fillSources()
		for _, s := range r.sources {
			r.setWatermarks(s, r.hlc, 0)
		}
		var tasks []Task
		size := math.MaxUint64/uint64(ranges) + 1
		for i := range uint64(ranges) {
			w := r.streamTask
			w.FirstToken, w.LastToken = i*size, (i+1)*size-1
			tasks = append(tasks, w)
		}
		var mu sync.Mutex
		page := r.opts.Fetcher.FetchPage
		r.opts.Fetcher = fetcherFunc(func(
			ctx context.Context, id ring.NodeID, epoch uint64, req *peerpb.PullRange,
		) (*peerpb.PullRangeReply, error) {
			mu.Lock()
			defer mu.Unlock()
			return page(ctx, id, epoch, req)
		})
		calls, raised := 0, make(map[uint64]time.Duration)
		began := time.Now()
		r.opts.Watermarks = watermarksWithHook{r, func(_ context.Context, updates []WatermarkUpdate) error {
			time.Sleep(10 * time.Millisecond)
			calls++
			for _, one := range updates {
				if one.FirstToken == uint64(bad)*size && bad < ranges && time.Since(began) < time.Minute {
					return errors.New("not yet")
				}
			}
			for _, one := range updates {
				if one.LowWatermark != r.hlc {
					t.Errorf("a range has low watermark %v, want %v", one.LowWatermark, r.hlc)
				}
				raised[one.FirstToken] = time.Since(began)
			}
			return nil
		}}
		if err := r.newStreamer().Stream(t.Context(), 6, tasks); err != nil {
			t.Fatal(err)
		}
		marks, err := r.store.TransferLog().Completed()
		if err != nil || len(marks) != ranges || len(raised) != ranges {
			t.Fatalf("%d marks, %d raised, %v", len(marks), len(raised), err)
		}
		for first, at := range raised {
			if (at >= time.Minute) != (first == uint64(bad)*size && bad < ranges) || at > time.Minute+maxBackoff+time.Second {
				t.Errorf("the watermark of the range at %x advanced after %v", first, at)
			}
		}
		if calls > maxCalls {
			t.Errorf("%d ranges took %d calls, want %d at most", ranges, calls, maxCalls)
		}
	})
}
