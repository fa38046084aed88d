package transfer

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// newItems returns new items whose tokens lie in the task's range. Each partition key has perKey items.
func (r *streamFixture) newItems(n, perKey int) (items []storage.MergeRequest) {
	for i := 0; len(items) < n; i++ {
		k := storageKey(bucket, fmt.Sprint("p", i))
		for s := 0; s < perKey && k.Token <= r.streamTask.LastToken; s++ {
			r.hlc++
			state, _ := causal.Mint(causal.Siblings, causal.State{}, causal.Actor(r.hlc), r.hlc, causal.Write{Value: []byte("v")})
			k.Sort = fmt.Appendf(nil, "%04d", s)
			items = append(items, storage.MergeRequest{Key: k, State: state, Group: 3, Background: true})
		}
	}
	return items
}

// storeSome stores the items whose index satisfies keep.
func storeSome(t *testing.T, s *storage.Store, items []storage.MergeRequest, keep func(i int) bool) {
	t.Helper()
	var kept []storage.MergeRequest
	for i := range items {
		if keep(i) {
			kept = append(kept, items[i])
		}
	}
	for some := range slices.Chunk(kept, 256) {
		if err := errors.Join(s.Merge(t.Context(), some)...); err != nil {
			t.Fatal(err)
		}
	}
}

// streamAndCount streams from source 1, and returns the records that it and the new owner have read.
func (r *streamFixture) streamAndCount() (bySource, byReceiver int) {
	r.t.Helper()
	source := r.sources[nodeID(1)]
	r.streamTask.Sources, r.streamTask.NumRequiredSources = []ring.NodeID{nodeID(1)}, 1
	sourceBefore, receiverBefore := source.Metrics().RecordsExamined, r.store.Metrics().RecordsExamined
	r.streamToEnd()
	return int(source.Metrics().RecordsExamined - sourceBefore), int(r.store.Metrics().RecordsExamined - receiverBefore)
}

// The first comparison of this range has 64 leaves in each part. A differing part is compared again,
// so that only the differing leaves are read.
func TestOnlyDifferingLeavesAreRead(t *testing.T) {
	runWithFixture(t, func(t *testing.T, r *streamFixture) {
		r.streamTask.LastToken = math.MaxUint64 / 4
		const perLeaf = 10
		var items []storage.MergeRequest
		for _, item := range r.newItems(16*4000, perLeaf) {
			if item.Key.Token <= r.streamTask.LastToken/16 { // 250 items in each of 16 parts
				items = append(items, item)
			}
		}
		storeSome(t, r.sources[nodeID(1)], items, func(int) bool { return true })
		storeSome(t, r.store, items, func(i int) bool { return i%1000 != 0 })
		bySource, byReceiver := r.streamAndCount()
		if limit := len(items) / 20; bySource > limit || byReceiver > limit {
			t.Errorf("the source read %d records and the receiver %d, want at most %d", bySource, byReceiver, limit)
		}
		r.requireItemsFrom(1)
	})
}

// A new owner has a few items from clients. It reads none of them more than a few times, although they
// span all pages, and still removes those that the source has deleted and purged.
func TestSparseReplica(t *testing.T) {
	for _, resumed := range []bool{false, true} {
		runWithFixture(t, func(t *testing.T, r *streamFixture) {
			items := r.newItems(8000, 1)
			isDeleted := func(i int) bool { return i%400 == 0 }
			storeSome(t, r.sources[nodeID(1)], items, func(i int) bool { return !isDeleted(i) })
			storeSome(t, r.store, items, func(i int) bool { return i%20 == 0 })
			r.setWatermarks(r.sources[nodeID(1)], r.hlc, r.hlc)
			r.merge(r.store, "recent", r.putOnSources("recent", 1))
			if resumed {
				r.crashAfterRequests(4)
			}
			bySource, byReceiver := r.streamAndCount()
			if bySource > len(items)+100 || byReceiver > len(items)/4 {
				t.Errorf("for %d items, the source read %d records and the receiver %d", len(items), bySource, byReceiver)
			}
			if resumed && r.requests[0].After == nil {
				t.Error("the stream did not resume from a checkpoint")
			}
			r.requireItemsFrom(1)
			if got, want := len(storedItems(t, r.store)), len(storedItems(t, r.sources[nodeID(1)]))+1; got != want {
				t.Errorf("the new owner has %d items, want %d", got, want)
			}
			if !r.isVisible("recent") {
				t.Error("a write that only the new owner had is lost")
			}
		})
	}
}

// crashAfterRequests streams from source 1 until the nth reply, and then restarts the new owner.
func (r *streamFixture) crashAfterRequests(n int) {
	r.t.Helper()
	ctx, cancel := context.WithCancel(r.t.Context())
	defer cancel()
	r.streamTask.Sources = []ring.NodeID{nodeID(1)}
	r.interceptReply = func(_ ring.NodeID, _ *peerpb.PullRangeReply, _ *error) {
		if len(r.requests) == n {
			cancel()
		}
	}
	if err := r.newStreamer().Stream(ctx, 6, []Task{r.streamTask}); err == nil {
		r.t.Fatal("the stream ended before the crash")
	}
	if err := r.store.TransferLog().Sync(r.t.Context()); err != nil {
		r.t.Fatal(err)
	}
	r.crashAndReopen()
	r.interceptReply, r.requests = nil, nil
}

// Within a leaf, the hashes cannot locate a difference. Each node then reads the leaf once, and only the
// missing states are sent.
func TestLargeLeafIsReadOnce(t *testing.T) {
	runWithFixture(t, func(t *testing.T, r *streamFixture) {
		items := r.newItems(4000, 4000)
		storeSome(t, r.sources[nodeID(1)], items, func(int) bool { return true })
		storeSome(t, r.store, items, func(i int) bool { return i%1000 != 0 })
		numStates := 0
		r.interceptReply = func(_ ring.NodeID, page *peerpb.PullRangeReply, _ *error) {
			for _, item := range page.Items {
				numStates += min(len(item.State), 1)
			}
		}
		bySource, byReceiver := r.streamAndCount()
		if limit := len(items) + 100; bySource > limit || byReceiver > limit || numStates != 4 {
			t.Errorf("the source read %d records and sent %d states, and the receiver read %d", bySource, numStates, byReceiver)
		}
		r.requireItemsFrom(1)
	})
}
