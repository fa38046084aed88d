package top

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/storage"
)

func TestLargestPartitionKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, err := storage.Open(storage.Options{Dir: "data", FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 4 << 20})
		if err != nil {
			t.Fatal(err)
		}
		// fill stores items of 100 bytes.
		fill := func(bucket, token uint64, key string, items int) {
			var merges []storage.MergeRequest
			for i := range items {
				k := storage.Key{Bucket: bucket, Token: token, Partition: []byte(key), Sort: fmt.Appendf(nil, "%05d", i)}
				v := causal.Version{
					Dot:   causal.Dot{Actor: 1, HLC: causal.NewHLC(time.Now().UnixMilli(), 0)},
					Value: make([]byte, 95-len(key)),
				}
				merges = append(merges, storage.MergeRequest{
					Key: k, Policy: causal.LastWriteWins, State: causal.State{Versions: []causal.Version{v}},
				})
			}
			if err := errors.Join(store.Merge(t.Context(), merges)...); err != nil {
				t.Fatal(err)
			}
		}
		for i := range uint64(200) {
			fill(1, i, fmt.Sprint("neighbor", i), 1)
			fill(1, i<<55+1<<50, fmt.Sprint("scattered", i), 2)
		}
		fill(1, 500, "medium", 300)
		fill(1, 501, "huge", 5000) // in the middle of a crowded leaf
		fill(1, 502, "small", 10)
		fill(2, math.MaxUint64, "last", 400)
		fill(3, 7, "internal", 500)
		list := newBuckets("a", "b", "c")
		(*list)[2].Internal = true
		finder := NewSizeFinder(store, list.snapshot)
		check := func(bucket string, limit int, want ...string) {
			t.Helper()
			keys, err := finder.Largest(t.Context(), bucket, limit)
			var got []string
			for _, k := range keys {
				got = append(got, fmt.Sprintf("%s/%s %d %d", k.Bucket, k.PartitionKey, k.Items, k.Bytes))
			}
			if err != nil || !slices.Equal(got, want) {
				t.Errorf("got %q, %v; want %q", got, err, want)
			}
		}
		check("", 4, "a/huge 5000 500000", "b/last 400 40000", "a/medium 300 30000", "a/small 10 1000")
		if read := finder.last.read.Items; read > 1500 {
			t.Errorf("the search read %d items", read)
		}
		check("b", 4, "b/last 400 40000")
		fill(2, 9, "new", 1)
		check("b", 4, "b/last 400 40000")
		time.Sleep(searchLifetime)
		check("b", 4, "b/last 400 40000", "b/new 1 100")

		// With one page left, a search reports only what it has counted.
		s := &search{store: store, bucketIDs: []uint64{1}, limit: 1, start: time.Now()}
		s.read.Items = maxSearchItems - 1
		if err := s.run(t.Context()); err != nil || s.read.Items > maxSearchItems+pageItems || s.keys[0].Items != 1 {
			t.Errorf("at its limit, the search read %+v and found %+v: %v", s.read, s.keys[0], err)
		}

		if err := store.Close(); err != nil {
			t.Fatal(err)
		}
		if _, err := finder.Largest(t.Context(), "", 1); err == nil {
			t.Error("a search of a closed store succeeded")
		}
	})
}
