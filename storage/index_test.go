package storage

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/internal/protocol/index"
)

func TestIndexEqualsRecordsAfterCrashAndScrub(t *testing.T) {
	fs, id := vfs.NewCrashableMem(), IndexID{7, 1}
	s := openTestStore(t, fs, func(o *Options) { o.ItemCacheBytes = -1 })
	d, err := index.Compile(index.Field{Pointer: "/0", Type: index.Number})
	must(t, err)
	check := func(t *testing.T, s *testStore) {
		for progress := 0.0; progress < 1; {
			_, progress, err = s.Indexes().BuildStep(t.Context(), id)
			must(t, err)
		}
		items, _, err := s.Range(t.Context(), RangeRequest{Bucket: id.Bucket})
		must(t, err)
		var want [][]byte
		for _, item := range items {
			term, _ := d.AppendTerm(nil, item.State.Versions[0].Value)
			want = append(want, append(term, item.Key...))
		}
		slices.SortFunc(want, bytes.Compare)
		got, _, err := s.Indexes().Entries(t.Context(), id, index.Range{}, 1000)
		if len(want) != 200 || !slices.EqualFunc(got, want, bytes.Equal) {
			t.Fatalf("%d entries, want %d: %v", len(got), len(want), err)
		}
	}
	for i := range 300 {
		if i == 200 {
			must(t, s.Indexes().Add(t.Context(), id, d))
			_, _, err = s.Indexes().BuildStep(t.Context(), id)
			must(t, err)
		}
		// Pad every other value so that its record also gets a summary (a copy without the value).
		s.overwrite(t, testKey(fmt.Sprint(i%200), ""), fmt.Sprintf("[%d]%s", i, strings.Repeat(" ", i%2*5000)))
	}
	if _, _, err := s.Indexes().Entries(t.Context(), id, index.Range{}, 1); err != ErrIndexNotBuilt {
		t.Fatalf("read during the build: %v", err)
	}
	checkAfterCrash(t, fs, check)
	check(t, s)
	ix, k := s.Indexes().find(id), testKey("0", "")
	must(t, dbOf(s.engine).Delete(ix.entryKeysFor(AppendKey(nil, k), s.get(t, k))[0], nil))
	s.setRaw(t, ix.entryKeysFor(AppendKey(nil, k), s.remoteState(t, "[-1]"))[0], []byte("stale"))
	must(t, s.Indexes().Scrub(t.Context(), noThrottle))
	check(t, s)
}
