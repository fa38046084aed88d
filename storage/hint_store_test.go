package storage

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
)

func (s *testStore) hints(t testing.TB, target NodeID) []Hint {
	t.Helper()
	hints, err := s.HintStore().List(target, nil, 1_000_000)
	if err != nil {
		t.Fatalf("hints: %v", err)
	}
	return hints
}

func (s *testStore) mustAckHint(t testing.TB, h Hint, sent causal.Digest, drop bool) bool {
	t.Helper()
	deleted, err := s.AckHint(context.Background(), h, sent, drop)
	if err != nil {
		t.Fatalf("ack: %v", err)
	}
	return deleted
}

func TestHintLifeCycle(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	k := testKey("a", "1")
	s.put(t, k, s.newWrite("x"), testNodeID(1), testNodeID(2))
	hints := s.hints(t, testNodeID(1))
	if len(hints) != 1 || !reflect.DeepEqual(hints[0].Key, k) || hints[0].Epoch != 5 || hints[0].QuotaUsedBytes <= 0 {
		t.Fatalf("got %+v", hints)
	}
	h := hints[0]
	sent, pending, err := s.HintStore().ItemState(context.Background(), h)
	if err != nil || !pending {
		t.Fatalf("got %t, %v", pending, err)
	}
	// If the item changes during handoff, the hint remains and keeps its position in the queue.
	s.put(t, k, s.newWrite("y"))
	if s.mustAckHint(t, h, sent.Digest(), true) {
		t.Fatal("acknowledging an older state deleted the hint")
	}
	if now := s.hints(t, testNodeID(1)); len(now) != 1 || now[0].CreatedAt != h.CreatedAt ||
		now[0].QuotaUsedBytes <= h.QuotaUsedBytes {
		t.Fatalf("got %+v", now)
	}
	now := s.get(t, k).Digest()
	if !s.mustAckHint(t, h, now, true) || len(s.hints(t, testNodeID(1))) != 0 {
		t.Fatal("the hint was not deleted")
	}
	// Another target still has a hint, so the record is kept despite DropIfHandedOff.
	wantValues(t, s.get(t, k), "x,y")
	if _, pending, _ := s.HintStore().ItemState(context.Background(), h); pending {
		t.Error("a deleted hint is still pending")
	}
	if !s.mustAckHint(t, h, causal.Digest{}, true) {
		t.Error("acknowledging an already deleted hint failed")
	}
	if !s.mustAckHint(t, s.hints(t, testNodeID(2))[0], now, false) {
		t.Fatal("the hint was not deleted")
	}
	wantValues(t, s.get(t, k), "x,y")
	if stats := s.HintStore().Stats(); len(stats) != 0 {
		t.Errorf("got %+v", stats)
	}
}

func TestStoreHint(t *testing.T) {
	s := openTestStore(t, vfs.NewMem(), func(o *Options) { o.HintBytesPerTarget, o.HintBytesTotal = 1, 1 })
	k := testKey("a", "")
	ctx := context.Background()
	must(t, s.HintStore().Add(ctx, k, testNodeID(1), 3))
	if len(s.hints(t, testNodeID(1))) != 0 {
		t.Fatal("a hint was stored for a missing item")
	}
	s.put(t, k, s.newWrite("x"))
	must(t, s.HintStore().Add(ctx, k, testNodeID(1), 3))
	since := s.hints(t, testNodeID(1))[0].CreatedAt
	s.put(t, k, s.newWrite("y"))
	must(t, s.HintStore().Add(ctx, k, testNodeID(1), 2))
	must(t, s.HintStore().Add(ctx, k, testNodeID(1), 9))
	hints := s.hints(t, testNodeID(1))
	if len(hints) != 1 || hints[0].CreatedAt != since || hints[0].Epoch != 2 || hints[0].kind != kindHintOnly {
		t.Fatalf("got %+v", hints)
	}
	if !s.mustAckHint(t, hints[0], s.get(t, k).Digest(), false) {
		t.Fatal("the hint was not deleted")
	}
	wantValues(t, s.get(t, k), "x,y")
}

// Without MaySkipHints, a write stores the hint for a down owner together with the item, even if that
// exceeds the hint quota.
func TestPutStoresHintsBeyondBudget(t *testing.T) {
	s := openTestStore(t, vfs.NewMem(), func(o *Options) { o.HintBytesPerTarget = 1 })
	k := testKey("a", "1")
	put := PutRequest{Key: k, Write: s.newWrite("x"), Sync: true, HintTargets: []NodeID{testNodeID(1)}, Epoch: 5}
	_, c, err := s.Put(context.Background(), put)
	if err != nil || c.Wait(context.Background()) != nil {
		t.Fatalf("a put with a hint was rejected: %v", err)
	}
	if hints := s.hints(t, testNodeID(1)); len(hints) != 1 {
		t.Fatalf("got %+v", hints)
	}
	s.checkHintUsage(t)
}

func TestHintsOldestFirstInPages(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	const n = 25
	for i := range n {
		// Write the keys in descending order, so that key order differs from creation order.
		s.put(t, testKey("p", fmt.Sprintf("%03d", n-i)), s.newWrite("v"), testNodeID(1))
	}
	s.put(t, testKey("p", "other"), s.newWrite("v"), testNodeID(2))
	var after *Hint
	var all []Hint
	for {
		page, err := s.HintStore().List(testNodeID(1), after, 4)
		must(t, err)
		if len(page) == 0 {
			break
		}
		all = append(all, page...)
		after = &all[len(all)-1]
	}
	if len(all) != n {
		t.Fatalf("%d hints of %d", len(all), n)
	}
	for i, h := range all {
		if string(h.Key.Sort) != fmt.Sprintf("%03d", n-i) {
			t.Fatalf("hint %d is of %s", i, h.Key.Sort)
		}
	}
	stats := s.HintStore().Stats()
	if len(stats) != 2 || stats[0].Items != n || stats[0].OldestCreatedAt != all[0].CreatedAt {
		t.Fatalf("got %+v", stats)
	}
}

func TestHintBudget(t *testing.T) {
	s := openTestStore(t, vfs.NewMem(), func(o *Options) { o.HintBytesPerTarget, o.HintBytesTotal = 3000, 4500 })
	ctx := context.Background()
	value := string(make([]byte, 1000))
	merge := func(k string, target NodeID) error {
		return s.Merge(ctx, []MergeRequest{
			{Key: testKey(k, ""), State: s.remoteState(t, value), FallbackFor: target},
		})[0]
	}
	must(t, merge("1", testNodeID(1)))
	must(t, merge("2", testNodeID(1)))
	var budget *HintQuotaError
	if err := merge("3", testNodeID(1)); !errors.As(err, &budget) || budget.NodeWide || budget.Target != testNodeID(1) {
		t.Fatalf("got %v", err)
	}
	if len(s.get(t, testKey("3", "")).Versions) != 0 {
		t.Error("a rejected fallback copy was stored")
	}
	// Adding a sibling to an existing fallback copy also grows it, and is rejected too.
	if err := merge("1", testNodeID(1)); !errors.As(err, &budget) {
		t.Fatalf("got %v", err)
	}
	must(t, merge("4", testNodeID(2)))
	if err := merge("5", testNodeID(2)); !errors.As(err, &budget) || !budget.NodeWide {
		t.Fatalf("got %v", err)
	}
	_, _, err := s.Put(ctx, PutRequest{Key: testKey("6", ""), Write: s.newWrite(value),
		FallbackFor: []NodeID{testNodeID(3), testNodeID(1)}})
	if !errors.As(err, &budget) {
		t.Fatalf("got %v", err)
	}
	// A strict-quorum write still succeeds, and its hint is stored.
	s.put(t, testKey("7", ""), s.newWrite(value))
	must(t, s.HintStore().Add(ctx, testKey("7", ""), testNodeID(1), 1))
	// Released quota can be reused.
	k := testKey("1", "")
	if !s.mustAckHint(t, s.hints(t, testNodeID(1))[0], s.get(t, k).Digest(), true) {
		t.Fatal("the hint was not deleted")
	}
	must(t, merge("3", testNodeID(1)))
	s.checkHintUsage(t)
}

// checkHintUsage compares the in-memory hint usage with the hints in the database.
func (s *testStore) checkHintUsage(t testing.TB) {
	t.Helper()
	s.checkHintTotals(t)
	total := int64(0)
	for _, stat := range s.HintStore().Stats() {
		var items, bytes int64
		for _, h := range s.hints(t, stat.Target) {
			items, bytes = items+1, bytes+h.QuotaUsedBytes
			k := AppendKey(nil, h.Key)
			value, err := s.engine.read(k)
			must(t, err)
			r, err := decodeRecord(k, value)
			if _, pending := r.findTarget(h.Target); err != nil || !pending {
				t.Errorf("hint %+v has no matching record: %v", h, err)
			}
		}
		if items != stat.Items || bytes != stat.Bytes {
			t.Errorf("target %x: %d items, %d bytes; the in-memory usage is %d and %d", stat.Target, items, bytes, stat.Items,
				stat.Bytes)
		}
		total += bytes
	}
	if s.items.hintUsage.totalBytes != total {
		t.Errorf("%d bytes in all; the in-memory usage is %d", total, s.items.hintUsage.totalBytes)
	}
}

// This test applies random hint operations and restarts. The hint usage must match the stored
// hints, and every hint must be listed in its item's record.
func TestHintUsageOracle(t *testing.T) {
	fs := vfs.NewMem()
	s := openTestStore(t, fs)
	r := rand.New(rand.NewPCG(9, 10))
	ctx := context.Background()
	for i := range 1500 {
		k, target := bucketKey(uint64(7+r.IntN(2)), fmt.Sprint(r.IntN(12)), ""), testNodeID(byte(1+r.IntN(3)))
		switch r.IntN(8) {
		case 0, 1:
			s.put(t, k, s.newWrite(string(make([]byte, r.IntN(50)))), target)
		case 2:
			s.overwrite(t, k, "short")
		case 3:
			s.merge(t, MergeRequest{Key: k, State: s.remoteState(t, "merged"), FallbackFor: target, Sync: r.IntN(2) == 0})
		case 4:
			must(t, s.HintStore().Add(ctx, k, target, 1))
		case 5, 6:
			s.ackHintsRandomly(t, r, target)
		case 7:
			if i%5 == 0 {
				must(t, s.DropBucket(ctx, k.Bucket))
			} else if i%7 == 0 {
				mustClose(t, s)
				s = openTestStore(t, fs)
			}
		}
		if i%50 == 0 {
			s.checkHintUsage(t)
		}
	}
	s.checkHintUsage(t)
}

// ackHintsRandomly acknowledges the target's hints in one batch, some of them with a mismatched digest.
func (s *testStore) ackHintsRandomly(t testing.TB, r *rand.Rand, target NodeID) {
	t.Helper()
	var batch []HintAck
	for _, h := range s.hints(t, target) {
		st := HintAck{Hint: h, SentDigest: s.get(t, h.Key).Digest(), DropIfHandedOff: r.IntN(2) == 0}
		if r.IntN(4) == 0 {
			st.SentDigest[0]++
		}
		batch = append(batch, st)
		if r.IntN(2) == 0 { // duplicate acknowledgment
			batch = append(batch, st)
		}
	}
	deleted, errs := s.HintStore().Ack(context.Background(), batch)
	for i, st := range batch {
		if errs[i] != nil {
			t.Fatalf("ack: %v", errs[i])
		}
		if _, pending, err := s.HintStore().ItemState(context.Background(), st.Hint); err != nil ||
			pending == deleted[i] {
			t.Fatalf("deleted %t, pending %t, %v", deleted[i], pending, err)
		}
	}
}

func TestDropBucket(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	ctx := context.Background()
	for i := range 20 {
		k := bucketKey(uint64(7+i%2), fmt.Sprint(i), "")
		s.put(t, k, s.newWrite("x"), testNodeID(1))
	}
	must(t, s.DropBucket(ctx, 7))
	must(t, s.DropBucket(ctx, 99))
	if items, _, err := s.Range(ctx, RangeRequest{Bucket: 7}); err != nil || len(items) != 0 {
		t.Errorf("got %v, %v", items, err)
	}
	if items, _, err := s.Range(ctx, RangeRequest{Bucket: 8}); err != nil || len(items) != 10 {
		t.Errorf("%d items left, %v", len(items), err)
	}
	if stats := s.HintStore().Stats(); len(stats) != 1 || stats[0].Items != 10 {
		t.Errorf("got %+v", stats)
	}
	s.checkHintUsage(t)
}

// DropBucket deletes all of a bucket's hints, even if that takes several batches.
func TestDropBucketWithManyHints(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	b := s.engine.newBatch()
	s.put(t, bucketKey(8, "live", ""), s.newWrite("x"))
	const n = 2*dropHintBatchSize + 5
	for i := range n {
		k := appendHintKey(nil, testNodeID(1), causal.HLC(i), bucketKey(uint64(7+i%2), "p", fmt.Sprint(i)))
		must(t, b.Set(k, appendHintValue(nil, k, kindHintOnly, 1, 10), nil))
	}
	_, err := s.engine.apply(b, false)
	must(t, err)
	must(t, s.HintStore().loadUsage())
	must(t, s.DropBucket(context.Background(), 7))
	if stats := s.HintStore().Stats(); len(stats) != 1 || stats[0].Items != n/2 || stats[0].Bytes != n/2*10 {
		t.Fatalf("got %+v", stats)
	}
	must(t, s.DropBucket(context.Background(), 8))
	if stats := s.HintStore().Stats(); len(stats) != 0 || len(s.hints(t, testNodeID(1))) != 0 {
		t.Fatalf("got %+v", stats)
	}
}

// A corrupt hint does not block other hints, and the next Open rebuilds it from the item's record.
func TestCorruptHint(t *testing.T) {
	fs := vfs.NewMem()
	s := openTestStore(t, fs)
	for i := range 3 {
		s.put(t, testKey(fmt.Sprint(i), ""), s.newWrite("x"), testNodeID(1))
	}
	h := s.hints(t, testNodeID(1))[1]
	s.setRaw(t, appendHintKey(nil, h.Target, h.CreatedAt, h.Key), []byte("damaged"))
	orphanKey := appendHintKey(nil, testNodeID(1), 1, testKey("nothing", ""))
	s.setRaw(t, orphanKey, []byte("damaged too, and of no record"))
	hints, err := s.HintStore().List(testNodeID(1), nil, 10)
	var corrupt *CorruptRecordError
	if len(hints) != 2 || !errors.As(err, &corrupt) || corrupt.RecordKind != "hint" {
		t.Fatalf("got %+v, %v", hints, err)
	}
	mustClose(t, s)
	s = openTestStore(t, fs)
	if hints := s.hints(t, testNodeID(1)); len(hints) != 3 || !reflect.DeepEqual(hints[1], h) {
		t.Fatalf("got %+v", hints)
	}
	s.checkHintUsage(t)
	// An orphaned hint is deleted when it is acknowledged.
	s.setRaw(t, orphanKey, appendHintValue(nil, orphanKey, kindFallbackCopy, 1, 500))
	s.HintStore().count(hintUsageDelta{target: testNodeID(1), bucket: 7, epoch: 1, numHints: 1, bytes: 500})
	if !s.mustAckHint(t, s.hints(t, testNodeID(1))[0], causal.Digest{}, true) || len(s.hints(t, testNodeID(1))) != 3 {
		t.Error("the orphaned hint was not deleted")
	}
	s.checkHintUsage(t)
}

func TestHintTargetLimit(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	k := testKey("a", "")
	s.put(t, k, s.newWrite("x"))
	for i := range maxHintTargets {
		must(t, s.HintStore().Add(context.Background(), k, testNodeID(byte(i+1)), 1))
	}
	var limit *ItemLimitError
	if err := s.HintStore().Add(context.Background(), k, testNodeID(200), 1); !errors.As(err, &limit) {
		t.Fatalf("got %v", err)
	}
}
