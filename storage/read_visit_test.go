package storage

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
)

// VisitRange yields the same items and errors as Range.
func TestVisitRangeMatchesRange(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	for i := range 20 {
		s.put(t, testKey("p", fmt.Sprintf("%02d", i)), s.newWrite(strings.Repeat("v", 10*i)))
	}
	damaged := testKey("p", "10")
	compare := func() {
		t.Helper()
		for _, r := range []RangeRequest{
			{}, {LimitItems: 5}, {LimitItems: 20}, {LimitBytes: 1}, {LimitBytes: 700}, {SkipCorrupt: true},
			{Start: AppendRangeKey(nil, testKey("p", "11")), End: AppendRangeKey(nil, testKey("p", "15"))},
		} {
			r.Bucket = damaged.Bucket
			var got, want []string
			exhausted, err := s.VisitRange(t.Context(), r, func(key []byte, state causal.State) bool {
				got = append(got, string(causal.AppendState(slices.Clone(key[8:]), state)))
				return true
			})
			items, wantExhausted, wantErr := s.Range(t.Context(), r)
			for _, item := range items {
				want = append(want, string(causal.AppendState(slices.Clone(item.Key), item.State)))
			}
			if errors.As(err, new(*CorruptRecordError)) != (wantErr != nil) || exhausted != wantExhausted ||
				err == nil && !slices.Equal(got, want) {
				t.Errorf("%+v: got %d items, %t, %v; want %d, %t, %v", r, len(got), exhausted, err, len(want), wantExhausted, wantErr)
			}
		}
	}
	compare()
	must(t, s.FaultInjector().InjectCorruption(t.Context(), damaged))
	_, _ = s.VisitRange(t.Context(), RangeRequest{Bucket: damaged.Bucket}, func([]byte, causal.State) bool { return true })
	if keys := s.Quarantine().TakeCorruptKeys(); len(keys) != 1 || !slices.Equal(keys[0], AppendKey(nil, damaged)) {
		t.Fatalf("keys queued for quarantine: %q", keys)
	}
	compare()
	if s.quarantineCorrupt(t) != 1 {
		t.Fatal("the record was not quarantined")
	}
	compare()
}
