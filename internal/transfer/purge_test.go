package transfer

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/limit/budget"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

// purgeItem simulates tombstone GC on the given sources: it removes all trace of an item and
// advances their watermarks.
func (r *streamFixture) purgeItem(partition string, on ...int) {
	r.t.Helper()
	for _, i := range on {
		s := r.sources[nodeID(i)]
		if err := s.FaultInjector().InjectLoss(r.t.Context(), storageKey(bucket, partition), false); err != nil {
			r.t.Fatal(err)
		}
		r.setWatermarks(s, r.hlc+1, r.hlc)
	}
}

func (r *streamFixture) isVisible(partition string) bool {
	r.t.Helper()
	s, err := r.store.Get(r.t.Context(), storageKey(bucket, partition))
	if err != nil {
		r.t.Fatal(err)
	}
	return len(s.Versions) > 0
}

// An item read from one source is deleted and purged everywhere before the next source is read. The
// item must be removed locally, and a delayed message must not resurrect it.
func TestPurgeDuringStreaming(t *testing.T) {
	runWithFixture(t, func(t *testing.T, r *streamFixture) {
		r.fillSources()
		old := r.putOnSources("deleted", 10, 1, 2, 3)
		r.putOnSources("kept", 10, 1, 2, 3)
		purged := false
		page := r.opts.Fetcher.FetchPage
		r.opts.Fetcher = fetcherFunc(func(
			ctx context.Context, id ring.NodeID, epoch uint64, req *peerpb.PullRange,
		) (*peerpb.PullRangeReply, error) {
			if !purged && r.isVisible("deleted") { // streamed from the first source
				r.putOnSources("later", 10, 1, 2, 3)
				r.purgeItem("deleted", 1, 2, 3)
				purged = true
			}
			return page(ctx, id, epoch, req)
		})
		r.streamToEnd()
		if r.isVisible("deleted") {
			t.Fatal("the deleted and purged item is visible")
		}
		if !r.isVisible("kept") || !r.isVisible("later") {
			t.Error("a live item was dropped")
		}
		c := r.store.WatermarksFor(3, 0)
		if c.GCThreshold == 0 || c.LowWatermark < c.GCThreshold {
			t.Errorf("watermarks: %+v", c)
		}
		r.merge(r.store, "deleted", old) // a hint or a long-delayed write
		if r.isVisible("deleted") {
			t.Error("a delayed message resurrected the purged item")
		}
	})
}

// A new owner is streaming a range. Only one source node has garbage-collected a tombstone. The new
// owner adopts that source's tombstone GC threshold, and then the source is lost. Streaming must
// still finish, and the deleted item must not reappear.
func TestLossOfSourceAtGCThreshold(t *testing.T) {
	for left := range 2 {
		runWithFixture(t, func(t *testing.T, r *streamFixture) {
			old := r.putOnSources("deleted", 10, 1, 2, 3)
			r.purgeItem("deleted", 3)
			gcThreshold := r.hlc
			r.setWatermarks(r.store, 0, gcThreshold)
			r.streamTask.Sources = r.streamTask.Sources[:left]
			r.streamToEnd()
			if c := r.store.WatermarksFor(3, 0); c.LowWatermark < gcThreshold {
				t.Errorf("with %d sources left: watermarks %+v", left, c)
			}
			if r.merge(r.store, "deleted", old); r.isVisible("deleted") {
				t.Errorf("with %d sources left, the purged item was resurrected", left)
			}
		})
	}
}

// The streamer discards items from sources whose low watermark is below the GC threshold, so it
// must also read a source that has reached the threshold.
func TestRequiresSourceAtGCThreshold(t *testing.T) {
	runWithFixture(t, func(t *testing.T, r *streamFixture) {
		r.fillSources()
		r.setWatermarks(r.sources[nodeID(3)], r.hlc, r.hlc)
		r.streamTask.Sources = []ring.NodeID{nodeID(3), nodeID(1), nodeID(2)}
		r.interceptReply = func(from ring.NodeID, _ *peerpb.PullRangeReply, err *error) {
			if from == nodeID(3) && len(r.requests) > 1 {
				r.down[nodeID(3)] = true
				*err = errors.New("connection lost")
			}
		}
		r.requireStuck(nil)
		r.interceptReply, r.down[nodeID(3)] = nil, false
		r.streamToEnd()
		r.requireItemsFrom(3)
	})
	runWithFixture(t, func(t *testing.T, r *streamFixture) { // if no source has reached it, retry until one does
		r.fillSources()
		r.setWatermarks(r.store, 0, r.hlc)
		r.requireStuck(errSourcesBehind)
		r.setWatermarks(r.sources[nodeID(2)], r.hlc, r.hlc)
		r.streamToEnd()
		r.requireItemsFrom(2)
	})
}

// Resetting the local GC threshold restarts the range, because items merged in the meantime may
// have been deleted.
func TestGCThresholdReset(t *testing.T) {
	runWithFixture(t, func(t *testing.T, r *streamFixture) {
		r.fillSources()
		early := "deleted" // must fall in a subrange that is streamed before the reset
		for storageKey(bucket, early).Token > 1<<60 {
			early += "?"
		}
		old := r.putOnSources(early, 10)
		for i := 1; i <= 3; i++ {
			r.setWatermarks(r.sources[nodeID(i)], r.hlc+1, r.hlc)
		}
		r.interceptReply = func(ring.NodeID, *peerpb.PullRangeReply, *error) {
			if len(r.requests) == 8 { // while reading the second source
				r.setWatermarks(r.store, 0, 0)
				r.merge(r.store, early, old)
			}
		}
		r.streamToEnd()
		if r.isVisible(early) {
			t.Error("an item merged while the GC threshold was reset is still visible")
		}
	})
}

// A complete replica whose low watermark is below a source's GC threshold has lost data. The range
// cannot complete until the replica is rebuilt.
func TestCompleteReplicaFoundStale(t *testing.T) {
	runWithFixture(t, func(t *testing.T, r *streamFixture) {
		r.putOnSources("a", 10, 1, 2, 3)
		r.streamTask.State, r.streamTask.SelfIsSource = ReplicaComplete, true
		r.setWatermarks(r.store, 3, 0)
		for i := 1; i <= 3; i++ {
			r.setWatermarks(r.sources[nodeID(i)], r.hlc+1, r.hlc)
		}
		r.requireStuck(ErrRebuilding)
		if len(r.seenGCThresholds) != 1 || !r.store.WatermarksFor(3, 0).Rebuilding {
			t.Errorf("GC thresholds seen: %v", r.seenGCThresholds)
		}
		r.setWatermarks(r.store, r.hlc, 0)
		r.streamToEnd()
		if c := r.store.WatermarksFor(3, 0); c.LowWatermark != r.hlc {
			t.Errorf("watermarks %+v, want the replica to keep its own low watermark", c)
		}
	})
}

// A source whose low watermark regresses mid-stream has had a disk rollback, so streaming must not
// resume from its cursor.
func TestSourceDiskRollback(t *testing.T) {
	runWithFixture(t, func(t *testing.T, r *streamFixture) {
		r.fillSources()
		r.setWatermarks(r.sources[nodeID(1)], 50, 0)
		r.interceptReply = func(from ring.NodeID, p *peerpb.PullRangeReply, _ *error) {
			if from == nodeID(1) && len(r.requests) == 3 {
				p.Floor = 49
			}
		}
		r.streamToEnd()
		if r.requests[3].After != nil {
			t.Errorf("streaming resumed from the cursor: %+v", r.requests[3])
		}
	})
}

// The streaming rate stays within 10% of the limit, regardless of page size.
func TestThrottle(t *testing.T) {
	for _, size := range []int{100, 2 << 10, 300 << 10} {
		runWithFixture(t, func(t *testing.T, r *streamFixture) {
			r.fillSourcesWith(max(2<<20/size, 12), size)
			const most = 100 << 10
			r.opts.Budget = budget.New(budget.Settings{StreamRate: most, Now: time.Now})
			began := time.Now()
			p := r.streamToEnd()
			took, bytes := time.Since(began).Seconds(), float64(p.Progress().BytesSinceStartup)
			if rate := bytes / took; rate < 90<<10 || rate > 110<<10 {
				t.Errorf("items of %d bytes: %.0f bytes a second, want %d", size, rate, most)
			}
		})
	}
}
