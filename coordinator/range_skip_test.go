package coordinator

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/deadspan"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// storedQueue is one partition key of an lww bucket on two real stores, both of which every read needs.
type storedQueue struct {
	Replicas
	t       *testing.T
	coord   *Coordinator
	ids     []ring.NodeID
	stores  []*storage.Store
	reverse bool
	// secondIsOld makes the second replica ignore Skip and KeysOnly, as release 0.3 does.
	secondIsOld bool

	mu   sync.Mutex
	cost readCost
}

type readCost struct{ steps, bytes, valueBytes, requests int }

var (
	queueValue  = causal.Write{Value: []byte("value")}
	queueDelete = causal.Write{Tombstone: true}
)

func withStoredQueue(t *testing.T, reverse bool, test func(*testing.T, *storedQueue)) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 2)
		q := &storedQueue{t: t, coord: c.nodes[c.ids[0]].coord, ids: c.ids, reverse: reverse}
		q.Replicas, q.coord.replicas = q.coord.replicas, q
		for range c.ids {
			s, err := storage.Open(storage.Options{
				Dir: "/data", FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 16 << 20,
				Logger: slog.New(slog.DiscardHandler),
			})
			q.must(err)
			defer func() { q.must(s.Close()) }()
			s.UseClock(causal.NewClock(time.Now, time.Second, 0))
			q.stores = append(q.stores, s)
		}
		test(t, q)
	})
}

func (q *storedQueue) must(err error) {
	q.t.Helper()
	if err != nil {
		q.t.Fatal(err)
	}
}

func (q *storedQueue) Range(ctx context.Context, from ring.NodeID, req RangeRequest) (RangeReply, error) {
	s := q.stores[slices.Index(q.ids, from)]
	if q.secondIsOld && from == q.ids[1] {
		req.Skip, req.KeysOnly = nil, false
	}
	w := s.WatermarksFor(2, q.key(0).Token)
	if req.Skip != nil {
		req.Skip = new(*req.Skip)
		req.Skip.Cutoff = max(req.Skip.Cutoff, deadspan.CutoffFor(w.GCThreshold))
	}
	page, err := s.ReadPage(ctx, storage.RangeRequest{
		Bucket: req.Bucket, Start: req.Start, End: req.End, Reverse: req.Reverse, LimitItems: req.LimitItems,
		KeysOnly: req.KeysOnly,
	}, req.Skip)
	reply := RangeReply{Exhausted: page.Exhausted, Skipped: page.Skipped}
	reply.Watermarks = storage.WithWatermarks(w, w, causal.State{})
	q.mu.Lock()
	defer q.mu.Unlock()
	q.cost.requests++
	q.cost.steps += page.Steps
	for _, item := range page.Items {
		reply.Items = append(reply.Items, RangeItem(item))
		q.cost.bytes += len(item.Key) + item.State.Size()
		q.cost.valueBytes += len(item.State.Versions[0].Value)
	}
	for _, span := range page.Skipped.Spans {
		q.cost.bytes += len(span.Start) + len(span.End) + len(span.Split) + len(span.Digest)
	}
	return reply, err
}

func (q *storedQueue) Write(ctx context.Context, to ring.NodeID, req WriteRequest, done func(error)) {
	merge := storage.MergeRequest{Key: queueStorageKey(req.Item), Policy: req.Policy, State: req.State, Group: 2}
	go func() { done(q.stores[slices.Index(q.ids, to)].Merge(ctx, []storage.MergeRequest{merge})[0]) }()
}

func (q *storedQueue) DecodeItemKey(bucket uint64, key []byte) (causal.ItemKey, error) {
	return storage.ParseItemKey(bucket, key)
}

// key returns the key of the item that a read reaches at position i.
func (q *storedQueue) key(i int) storage.Key {
	if q.reverse {
		i = 999999 - i
	}
	return queueStorageKey(causal.ItemKey{Bucket: 1, Partition: []byte("queue"), Sort: fmt.Appendf(nil, "%06d", i)})
}

func (q *storedQueue) rangeKey(i int) string { return string(storage.AppendRangeKey(nil, q.key(i))) }

// write applies w to the items [from, to) in the given stores. It takes 2 ms.
func (q *storedQueue) write(stores []*storage.Store, from, to int, w causal.Write) {
	state, _ := causal.Mint(causal.LastWriteWins, causal.State{}, 1, q.coord.clock.Peek(), w)
	for _, s := range stores {
		var merges []storage.MergeRequest
		for i := from; i < to; i++ {
			merges = append(merges, storage.MergeRequest{Key: q.key(i), Policy: causal.LastWriteWins, State: state, Group: 2})
		}
		q.must(errors.Join(s.Merge(q.t.Context(), merges)...))
	}
	time.Sleep(2 * time.Millisecond)
}

// read returns the keys of the first live items.
func (q *storedQueue) read(limit int, keysOnly bool) (keys []string) {
	defer synctest.Wait() // with R = N, write-backs finish in the background
	k := q.key(0)
	req := PageRequest{
		Bucket: 1, Group: 2, R: 2, Strict: true, Policy: causal.LastWriteWins, Token: ring.Token(k.Token),
		Reverse: q.reverse, KeysOnly: keysOnly,
	}
	req.Start, req.End = storage.QueryBounds(k.Token, k.Partition, nil, nil)
	for len(keys) < limit {
		req.LimitItems = min(limit-len(keys), 7)
		page, err := q.coord.Range(q.t.Context(), req)
		q.must(err)
		for _, item := range page.Items {
			keys = append(keys, string(item.Key))
		}
		switch {
		case page.Done:
			return keys
		case q.reverse:
			req.End = page.LastKey
		default:
			req.Start = slices.Concat(page.LastKey, []byte{0})
		}
	}
	return keys
}

// headCost checks that the first live item is at position want, and returns the cost of finding it.
func (q *storedQueue) headCost(want int) readCost {
	q.t.Helper()
	q.cost = readCost{}
	if got := q.read(1, false); !slices.Equal(got, []string{q.rangeKey(want)}) {
		q.t.Fatalf("the head is %q, want item %d", got, want)
	}
	return q.cost
}

// purge raises a store's watermarks, and returns the number of items that it then removes.
func (q *storedQueue) purge(s *storage.Store, threshold causal.HLC) int {
	w := storage.Watermarks{Group: 2, LowWatermark: threshold, GCThreshold: threshold}
	q.must(s.WatermarkStore().Set(q.t.Context(), 0, []storage.Watermarks{w}))
	lookup := func(uint64) (int, causal.Policy) { return 2, causal.LastWriteWins }
	stats, err := s.Purger().Purge(q.t.Context(), lookup, func(int) error { return nil })
	q.must(err)
	return stats.RemovedItems
}

// lifecycleCosts returns the cost of a head read behind n dead items at each stage of their life.
func (q *storedQueue) lifecycleCosts(n int, dead causal.Write) map[string]readCost {
	costs := map[string]readCost{}
	q.write(q.stores, 0, n-100, dead)
	time.Sleep(2 * causal.RetryWindow)
	threshold := q.coord.clock.Peek()
	time.Sleep(time.Second)
	q.write(q.stores, n-100, n, queueDelete)
	q.write(q.stores, n+1, n+40, queueValue)
	q.headCost(n + 1)
	costs["repeated"] = q.headCost(n + 1)
	q.write(q.stores[:1], n, n+1, queueDelete)
	costs["one replica lacks the last item"] = q.headCost(n + 1)
	q.write(q.stores[:1], n+1, n+2, queueDelete)
	costs["one replica lacks the last delete"] = q.headCost(n + 2)
	for i, s := range q.stores {
		if got := q.purge(s, threshold); got != n-100 {
			q.t.Fatalf("purged %d items, want %d", got, n-100)
		}
		costs[fmt.Sprint("purged on replica ", i)] = q.headCost(n + 2)
		costs[fmt.Sprint("repeated after purge ", i)] = q.headCost(n + 2)
	}
	return costs
}

func TestHeadCostIgnoresDeadItems(t *testing.T) {
	for reverse, dead := range map[bool]causal.Write{false: queueDelete, true: {Value: []byte("v"), TTL: time.Second}} {
		var small, large map[string]readCost
		withStoredQueue(t, reverse, func(_ *testing.T, q *storedQueue) { small = q.lifecycleCosts(512, dead) })
		withStoredQueue(t, reverse, func(_ *testing.T, q *storedQueue) { large = q.lifecycleCosts(5120, dead) })
		for stage, got := range large {
			t.Logf("reverse %v, %s: %+v, then %+v", reverse, stage, small[stage], got)
			if got.steps > 2*small[stage].steps || got.bytes > 2*small[stage].bytes || got.requests > 4 {
				t.Errorf("%s: the cost grows with the dead items", stage)
			}
		}
	}
}

func TestHeadReadSkipsPebbleTombstones(t *testing.T) {
	for _, reverse := range []bool{false, true} {
		withStoredQueue(t, reverse, func(t *testing.T, q *storedQueue) {
			const n = 1000
			q.write(q.stores, 0, n, queueDelete)
			time.Sleep(2 * causal.RetryWindow)
			for _, s := range q.stores {
				q.purge(s, q.coord.clock.Peek())
			}
			time.Sleep(time.Second)
			q.cost = readCost{}
			if got := q.read(1, false); len(got) > 0 || q.cost.steps < n {
				t.Fatalf("the first read found %q in %d steps, want it to cross the tombstones", got, q.cost.steps)
			}
			for i := n; i < n+100; i++ { // the queue is empty between items
				q.write(q.stores, i, i+1, queueValue)
				q.headCost(i)
				q.write(q.stores, i, i+1, queueDelete)
				if got := q.read(1, false); len(got) > 0 || q.cost.steps > n/4 {
					t.Fatalf("item %d: found %q in %d steps", i, got, q.cost.steps)
				}
			}
		})
	}
}

func TestDifferenceInsideSpanIsRepaired(t *testing.T) {
	withStoredQueue(t, false, func(t *testing.T, q *storedQueue) {
		const n = 8000
		q.write(q.stores, 0, n, queueDelete)
		q.write(q.stores, n, n+1, queueValue)
		q.write(q.stores[1:], 5000, 5001, queueDelete)
		if cost := q.headCost(n); cost.requests > 60 {
			t.Errorf("the search cost %+v", cost)
		}
		if cost := q.headCost(n); cost.requests != 2 {
			t.Errorf("the read after the repair cost %+v", cost)
		}
	})
}

// A read must return and repair the same items as a merge of all stored items would.
func TestSkippingMatchesFullMerge(t *testing.T) {
	const n = 600
	writes := []causal.Write{queueValue, queueDelete, queueDelete, {Value: []byte("v"), TTL: time.Millisecond}}
	for seed := range uint64(6) {
		withStoredQueue(t, seed%2 == 0, func(t *testing.T, q *storedQueue) {
			r := rand.New(rand.NewPCG(seed, 1))
			q.secondIsOld = seed >= 4
			q.write(q.stores, 20, n-20, queueDelete)
			live := make([]bool, n)
			for range 12 {
				for range r.IntN(4) {
					i, kind, replica := r.IntN(n), r.IntN(len(writes)), r.IntN(2)
					q.write(q.stores[replica:replica+1], i, i+1, writes[kind])
					live[i] = kind == 0
				}
				var want []string
				for i := range live {
					if live[i] {
						want = append(want, q.rangeKey(i))
					}
				}
				if got := q.read(n, r.IntN(2) == 0); !slices.Equal(got, want) {
					t.Fatalf("seed %d: read %q, want %q", seed, got, want)
				}
				if q.contents(0) != q.contents(1) {
					t.Fatalf("seed %d: the replicas differ after a read", seed)
				}
			}
		})
	}
}

func (q *storedQueue) contents(replica int) string {
	items, _, err := q.stores[replica].Range(q.t.Context(), storage.RangeRequest{Bucket: 1})
	q.must(err)
	var out []byte
	for _, item := range items {
		out = causal.AppendState(append(out, item.Key...), item.State)
	}
	return string(out)
}

func TestKeysOnlyMovesNoValues(t *testing.T) {
	withStoredQueue(t, false, func(t *testing.T, q *storedQueue) {
		q.write(q.stores, 0, 20, queueValue)
		q.write(q.stores[1:], 20, 21, queueValue)
		if got := q.read(99, true); len(got) != 21 || q.cost.valueBytes != len(queueValue.Value) {
			t.Errorf("read %d keys and %d bytes of values, want only the value to repair", len(got), q.cost.valueBytes)
		}
	})
}

func queueStorageKey(item causal.ItemKey) storage.Key {
	token := ring.TokenOf(item.Bucket, item.Partition)
	return storage.Key{Bucket: item.Bucket, Token: uint64(token), Partition: item.Partition, Sort: item.Sort}
}
