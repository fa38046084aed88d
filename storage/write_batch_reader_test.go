package storage

import (
	"bytes"
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// The batch reader's iterator returns the same results as point lookups, for any key order and with
// missing items.
func TestBatchReaderMatchesPointReads(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	r := rand.New(rand.NewPCG(1, 2))
	var merges []MergeRequest
	for i := range 300 {
		m := MergeRequest{Key: testKey(fmt.Sprint("p", i/3), fmt.Sprint(i%3)), State: s.remoteState(t, fmt.Sprint(i))}
		merges = append(merges, m)
		if r.IntN(3) == 0 {
			s.merge(t, m)
		}
	}
	slices.SortFunc(merges, func(a, b MergeRequest) int {
		return cmp.Or(cmp.Compare(a.Key.Bucket, b.Key.Bucket), cmp.Compare(a.Key.Token, b.Key.Token))
	})
	for round := range 20 {
		first := r.IntN(len(merges) - 2*minItemsForIterator)
		some := merges[first : first+minItemsForIterator+r.IntN(minItemsForIterator)]
		read, done := s.engine.newBatchReader(len(some), func(i int) *Key { return &some[i].Key })
		order := r.Perm(len(some))
		if round%2 == 0 {
			slices.Sort(order)
		}
		for _, i := range order {
			dbKey := AppendKey(nil, some[i].Key)
			want, err := s.engine.read(dbKey)
			if err != nil {
				t.Fatal(err)
			}
			if got, err := read(dbKey); err != nil || !bytes.Equal(got, want) || (got == nil) != (want == nil) {
				t.Fatalf("round %d, key %d: %x, %v, want %x", round, i, got, err, want)
			}
		}
		done()
	}
	if errs := s.Merge(t.Context(), merges); slices.ContainsFunc(errs, func(err error) bool { return err != nil }) {
		t.Fatal(errs)
	}
	for _, m := range merges {
		if got, err := s.Get(t.Context(), m.Key); err != nil || len(got.Versions) != 1 {
			t.Errorf("%v holds %+v, %v", m.Key, got, err)
		}
	}
}
