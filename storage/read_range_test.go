package storage

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/deadspan"
	"github.com/starling-db/starling/internal/protocol/register"
)

// TestRangeOracle compares Range with a map, using random buckets, bounds, limits and directions.
func TestRangeOracle(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	r := rand.New(rand.NewPCG(7, 8))
	oracle := map[string]string{} // by stored key
	for i := range 600 {
		k := edgeCaseKey(r)
		state := s.remoteState(t, fmt.Sprint(i))
		oracle[string(AppendKey(nil, k))] = joinedValues(mergeAndGet(s, t, k, state))
	}
	for range 2000 {
		req := RangeRequest{Bucket: edgeCaseKey(r).Bucket, Reverse: r.IntN(2) == 0}
		if r.IntN(3) > 0 {
			req.Start = AppendRangeKey(nil, edgeCaseKey(r))
		}
		if r.IntN(3) > 0 {
			req.End = AppendRangeKey(nil, edgeCaseKey(r))
		}
		if r.IntN(2) == 0 {
			req.LimitItems = 1 + r.IntN(20)
		}
		if r.IntN(2) == 0 {
			req.LimitBytes = int64(1 + r.IntN(1000))
		}
		items, exhausted, err := s.Range(context.Background(), req)
		must(t, err)
		checkRange(t, oracle, req, items, exhausted)
	}
}

func mergeAndGet(s *testStore, t *testing.T, k Key, state causal.State) causal.State {
	t.Helper()
	s.merge(t, MergeRequest{Key: k, State: state})
	return s.get(t, k)
}

func checkRange(t *testing.T, oracle map[string]string, req RangeRequest, items []RangeItem, exhausted bool) {
	t.Helper()
	prefix := bucketPrefix(itemPrefix, req.Bucket)
	var want []string
	for _, k := range slices.Sorted(maps.Keys(oracle)) {
		rest, found := bytes.CutPrefix([]byte(k), prefix)
		if found && bytes.Compare(rest, req.Start) >= 0 && (len(req.End) == 0 || bytes.Compare(rest, req.End) < 0) {
			want = append(want, string(rest))
		}
	}
	if req.Reverse {
		slices.Reverse(want)
	}
	if len(items) > len(want) || exhausted != (len(items) == len(want)) {
		t.Fatalf("%+v: %d of %d items, exhausted %t", req, len(items), len(want), exhausted)
	}
	if !exhausted && (len(items) == 0 || req.LimitItems == 0 && req.LimitBytes == 0) {
		t.Fatalf("%+v: stopped after %d of %d items for no reason", req, len(items), len(want))
	}
	if req.LimitItems > 0 && len(items) > req.LimitItems {
		t.Fatalf("%+v: %d items", req, len(items))
	}
	for i, item := range items {
		if string(item.Key) != want[i] || joinedValues(item.State) != oracle[string(prefix)+want[i]] {
			t.Fatalf("%+v: item %d is %x, %q", req, i, item.Key, joinedValues(item.State))
		}
	}
}

// A caller that resumes after the last key of each page sees every item once.
func TestRangePages(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	const n = 50
	for i := range n {
		s.merge(t, MergeRequest{Key: testKey("p", fmt.Sprintf("%03d", i)), State: s.remoteState(t, "v")})
	}
	k := testKey("p", "")
	start, end := QueryBounds(k.Token, k.Partition, nil, nil)
	var seen []string
	for {
		items, exhausted, err := s.Range(context.Background(),
			RangeRequest{Bucket: 7, Start: start, End: end, LimitItems: 7})
		must(t, err)
		for _, item := range items {
			k, err := DecodeRangeKey(7, item.Key)
			must(t, err)
			seen = append(seen, string(k.Sort))
		}
		if exhausted {
			break
		}
		start = append(items[len(items)-1].Key, 0)
	}
	if len(seen) != n || !slices.IsSorted(seen) {
		t.Fatalf("saw %v", seen)
	}
}

func TestRangeWithDamagedKey(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	s.setRaw(t, append(bucketPrefix(itemPrefix, 7), "not a range key"...), []byte("x"))
	if items, _, err := s.Range(context.Background(), RangeRequest{Bucket: 7}); err == nil {
		t.Fatalf("got %v", items)
	}
	if _, exhausted, err := s.Range(context.Background(),
		RangeRequest{Bucket: 7, Start: []byte{9}, End: []byte{1}}); err != nil || !exhausted {
		t.Fatalf("a range that ends before it starts: %t, %v", exhausted, err)
	}
}

// A read with a size limit reports the size of an oversized record. Range first returns the items
// before that record.
func TestReadsReportOversizedRecords(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	const maxBytes, size = 1000, 10_000
	for name, bytes := range map[string]int{"a": 1, "b": size, "c": 1} {
		s.merge(t, MergeRequest{Key: testKey("p", name), State: s.remoteState(t, strings.Repeat("v", bytes))})
	}
	wantTooLarge := func(what string, err error) {
		t.Helper()
		if large, ok := errors.AsType[*TooLargeError](err); !ok || large.Bytes < size || large.Bytes > size+200 {
			t.Errorf("%s: error %v", what, err)
		}
	}
	_, _, _, err := s.Store.StartGet(testKey("p", "b"), maxBytes, register.Standing{})
	wantTooLarge("read", err)
	if got, _, _, err := s.Store.StartGet(testKey("p", "b"), 0, register.Standing{}); err != nil || len(got.Versions[0].Value) != size {
		t.Errorf("read without a limit: %v", err)
	}
	for _, reverse := range []bool{false, true} {
		r := RangeRequest{Bucket: testKey("p", "").Bucket, MaxItemBytes: maxBytes, Reverse: reverse}
		items, exhausted, err := s.Range(t.Context(), r)
		if err != nil || len(items) != 1 || exhausted {
			t.Errorf("%d items before the large one, exhausted %t: %v", len(items), exhausted, err)
		}
		if reverse {
			r.End = items[0].Key
		} else {
			r.Start = append(items[0].Key, 0)
		}
		_, _, err = s.Range(t.Context(), r)
		wantTooLarge("range", err)
	}
}

// A span proves that its keys are dead, so it must never cover a corrupt item.
func TestSkipCorruptExcludesDeadSpans(t *testing.T) {
	s, corrupt, _ := openWithQuarantinedItem(t, vfs.NewMem())
	req := RangeRequest{Bucket: corrupt.Bucket, SkipCorrupt: true}
	if items, exhausted, err := s.Range(t.Context(), req); err != nil || !exhausted || len(items) != 2 {
		t.Errorf("Range = %d items, %t, %v; want the 2 intact items", len(items), exhausted, err)
	}
	if _, err := s.ReadPage(t.Context(), req, &deadspan.Options{}); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("ReadPage with spans returned %v, want ErrUnsupported", err)
	}
}

func TestLongReadIsAdmitted(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	for i := range 3 * LongReadRecords {
		s.put(t, testKey("wide", fmt.Sprint(i)), s.newWrite("value"))
	}
	for limit, want := range map[int]int{LongReadRecords: 0, LongReadRecords + 1: 1, 3 * LongReadRecords: 1} {
		admitted, released := 0, 0
		admit := func(context.Context) (func(), error) {
			admitted++
			return func() { released++ }, nil
		}
		_, err := s.ReadPage(t.Context(), RangeRequest{Bucket: testKey("", "").Bucket, LimitItems: limit, AdmitLongRead: admit}, nil)
		must(t, err)
		if admitted != want || released != want {
			t.Errorf("a read of %d items was admitted %d and released %d times, want %d", limit, admitted, released, want)
		}
	}
}
