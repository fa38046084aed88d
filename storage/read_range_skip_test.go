package storage

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/deadspan"
)

func queueKey(i int) Key { return testKey("queue", fmt.Sprintf("%06d", i)) }

func queueRange() RangeRequest {
	k := queueKey(0)
	start, end := QueryBounds(k.Token, k.Partition, nil, nil)
	return RangeRequest{Bucket: k.Bucket, Start: start, End: end}
}

func atSecond(n int) causal.HLC { return causal.NewHLC(testStartMillis+int64(n)*1000, 0) }

// writeQueue applies w to the items [from, to) with the timestamp atSecond(second).
func (s *testStore) writeQueue(t testing.TB, from, to, second int, w causal.Write) {
	t.Helper()
	state, _ := causal.Mint(causal.LastWriteWins, causal.State{}, 1, atSecond(second), w)
	var merges []MergeRequest
	for i := from; i < to; i++ {
		merges = append(merges, MergeRequest{Key: queueKey(i), Policy: causal.LastWriteWins, State: state})
	}
	for _, err := range s.Merge(t.Context(), merges) {
		if err != nil {
			t.Fatal(err)
		}
	}
}

// checkedPage reads a page, and checks its items and spans against a read that skips nothing.
func (s *testStore) checkedPage(t *testing.T, req RangeRequest, opts deadspan.Options) RangePage {
	t.Helper()
	page, err := s.ReadPage(t.Context(), req, &opts)
	if err != nil {
		t.Fatal(err)
	}
	dir := deadspan.Direction{Reverse: req.Reverse}
	if !page.Skipped.Valid(dir, req.Start, req.End) {
		t.Fatalf("invalid spans: %q", page.Skipped.Spans)
	}
	req.LimitItems = 0
	all, _, err := s.Range(t.Context(), req)
	if err != nil {
		t.Fatal(err)
	}
	sums := make([]deadspan.Summary, len(page.Skipped.Spans))
	items := page.Items
	for _, item := range all {
		i := slices.IndexFunc(page.Skipped.Spans, func(span deadspan.Span) bool {
			return keyRange{span.Start, span.End}.contains(singleKeyRange(item.Key))
		})
		switch {
		case i >= 0:
			if item.State.LiveAt(opts.AsOf) || (opts.Until != nil && dir.Passed(item.Key, opts.Until)) {
				t.Fatalf("%q was skipped", item.Key)
			}
			sum, _ := deadspan.Summarize(item.Key, item.State, false, opts.AsOf, page.Skipped.Cutoff)
			sums[i].Add(sum)
		case len(items) > 0 && bytes.Equal(items[0].Key, item.Key):
			items = items[1:]
		case len(items) > 0 || page.Exhausted:
			t.Fatalf("%q is neither in the page nor in a span", item.Key)
		}
	}
	for i, span := range page.Skipped.Spans {
		if span.Digest != sums[i].Digest {
			t.Fatalf("the digest of [%q, %q) does not match its items", span.Start, span.End)
		}
	}
	return page
}

func TestSpansMatchStoredItems(t *testing.T) {
	const keys = 400
	for seed := range uint64(2) {
		r := rand.New(rand.NewPCG(seed, 1))
		s := openTestStore(t, vfs.NewMem())
		cache := s.engine.deadCache
		cache.minCost = 1 + int(seed)*15
		s.writeQueue(t, 0, keys, 0, causal.Write{Tombstone: true})
		bound := func() []byte { return AppendRangeKey(nil, queueKey(r.IntN(keys))) }
		for now := 1; now < 250; now++ {
			switch i := r.IntN(keys); r.IntN(5) {
			case 0:
				s.writeQueue(t, i, i+1, now, causal.Write{Value: []byte("v")})
			case 1:
				s.writeQueue(t, i, i+r.IntN(9), now, causal.Write{Value: []byte("v"), TTL: 3 * time.Second})
			case 2:
				s.writeQueue(t, i, i+r.IntN(40), now, causal.Write{Tombstone: true})
			case 3:
				if err := s.FaultInjector().InjectLoss(t.Context(), queueKey(i), false); err != nil {
					t.Fatal(err)
				}
			}
			req := queueRange()
			req.Reverse = r.IntN(2) == 0
			req.LimitItems = r.IntN(20)
			opts := deadspan.Options{AsOf: atSecond(now - r.IntN(5)), Cutoff: atSecond(now - 60 - r.IntN(9))}
			opts.Bisect = r.IntN(2) == 0
			switch r.IntN(8) {
			case 0:
				req.Start = bound()
			case 1:
				req.End = bound()
			case 2:
				opts.Until = bound()
			case 3:
				req.Start, req.End = nil, nil
			}
			s.checkedPage(t, req, opts)
		}
		held := cache.shards[stripeIndex(queueKey(0).Token)].chunks.memory()
		if held == 0 || held != cache.bytes.Load() {
			t.Fatalf("the cache holds %d bytes and counts %d", held, cache.bytes.Load())
		}
		if err := s.DropBucket(t.Context(), queueKey(0).Bucket); err != nil || cache.bytes.Load() != 0 {
			t.Fatalf("%d bytes are cached after the bucket was dropped: %v", cache.bytes.Load(), err)
		}
	}
}

// A query that read a range before a write must not cache the range after the write.
func TestFillOmitsConcurrentWrites(t *testing.T) {
	const keys = 2 * maxWatchedWrites
	s := openTestStore(t, vfs.NewMem())
	req := queueRange()
	for i, change := range []func(now int){
		func(now int) { s.writeQueue(t, 9, 10, now, causal.Write{Value: []byte("v")}) },
		func(now int) { s.writeQueue(t, 0, keys, now, causal.Write{Value: []byte("v")}) },
		func(int) {
			if err := s.FaultInjector().InjectLoss(t.Context(), queueKey(9), false); err != nil {
				t.Fatal(err)
			}
		},
	} {
		s.writeQueue(t, 0, keys, 2*i, causal.Write{Tombstone: true})
		s.checkedPage(t, req, deadspan.Options{})
		before, watch := s.engine.deadCache.watch(stripeIndex(queueKey(0).Token), req.bounds())
		change(2*i + 1)
		s.engine.deadCache.fill(watch, []deadChunks{before})
		watch.close()
		s.checkedPage(t, req, deadspan.Options{})
	}
}

func TestSpansUnderConcurrentQueries(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	s.writeQueue(t, 0, 50, 0, causal.Write{Tombstone: true})
	for now := 1; now < 200; now++ {
		var queries sync.WaitGroup
		for range 3 {
			queries.Go(func() {
				if _, err := s.ReadPage(t.Context(), queueRange(), &deadspan.Options{}); err != nil {
					t.Error(err)
				}
			})
		}
		s.writeQueue(t, 10, 11, now, causal.Write{Tombstone: true})
		s.writeQueue(t, 25, 26, now, causal.Write{Tombstone: now%2 == 0})
		queries.Wait()
		s.checkedPage(t, queueRange(), deadspan.Options{})
	}
}

func TestDeadCacheIsBounded(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	s.engine.deadCache.capacity = 500
	s.writeQueue(t, 0, 4*deadChunkCost, 0, causal.Write{Tombstone: true})
	s.checkedPage(t, queueRange(), deadspan.Options{})
	if got := s.engine.deadCache.bytes.Load(); got > 500 {
		t.Errorf("the cache holds %d bytes", got)
	}
}

func TestSkippingIsBoundedAndResumes(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	s.writeQueue(t, 0, maxSkippedRecords+100, 0, causal.Write{Tombstone: true})
	if page := s.checkedPage(t, queueRange(), deadspan.Options{}); page.Exhausted || len(page.Items) != 1 {
		t.Errorf("the first read returned %d items, exhausted: %v", len(page.Items), page.Exhausted)
	}
	if page := s.checkedPage(t, queueRange(), deadspan.Options{}); !page.Exhausted || page.Steps > 200 {
		t.Errorf("the second read took %d steps, exhausted: %v", page.Steps, page.Exhausted)
	}
}
