package storage

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/index"
	"github.com/starling-db/starling/internal/protocol/merkle"
	"github.com/starling-db/starling/internal/protocol/register"
)

// TestTokenEvidenceIsComplete compares TokenEntries with the records after random batches. It must list
// each unvoted item, and each item that has changed since a state in the history.
func TestTokenEvidenceIsComplete(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	rng := rand.New(rand.NewPCG(1, 1))
	key := func(i int) Key { return testKey("p", fmt.Sprintf("%040d", i)) }
	id := IndexID{key(0).Bucket, 1}
	d, err := index.Compile(index.Field{Type: index.Number})
	must(t, err)
	must(t, s.Indexes().Add(t.Context(), id, d))
	digestsByHash := map[string]map[string]causal.Digest{}
	var numRefused, numUnvoted, numChanged int
	for step := range int64(120) {
		var batch []MergeRequest
		for _, i := range rng.Perm(160)[:1+rng.IntN(50)] {
			if step%40 < 8 && rng.IntN(2) == 0 { // a higher promise withholds the vote
				s.vote(t, key(i), register.Message[causal.State]{Kind: register.Prepare, Ballot: ballot(2*step+2, 1)})
			}
			batch = append(batch, MergeRequest{Key: key(i), Group: 3, Policy: causal.Linear, State: proposedState(ballot(2*step+1, 1), "1")})
		}
		for _, err := range s.Merge(t.Context(), batch) {
			must(t, err)
		}
		page, err := s.Indexes().TokenEntries(t.Context(), id, 3, key(0).Token, index.Range{}, 1)
		must(t, err)
		if len(page.LeafHistory) == 0 {
			numRefused++
			continue
		}
		items, _, err := s.Range(t.Context(), RangeRequest{Bucket: id.Bucket})
		must(t, err)
		oldest := digestsByHash[string(page.LeafHistory[0][:merkle.HashSize])]
		digests := map[string]causal.Digest{}
		for _, item := range items {
			digests[string(item.Key)] = item.State.Digest()
			isItem := func(b []byte) bool { return bytes.HasSuffix(b, item.Key) }
			if item.StoredWithoutVote {
				numUnvoted++
				if !slices.ContainsFunc(page.Unvoted, isItem) {
					t.Fatalf("step %d: the unvoted item %q is not listed", step, item.Key)
				}
			}
			if oldest != nil && oldest[string(item.Key)] != item.State.Digest() {
				numChanged++
				if !slices.ContainsFunc(page.LeafHistory, isItem) {
					t.Fatalf("step %d: the changed item %q is not listed", step, item.Key)
				}
			}
		}
		digestsByHash[string(page.LeafHistory[len(page.LeafHistory)-1])] = digests
	}
	if numRefused == 0 || numRefused > 60 || numUnvoted == 0 || numChanged == 0 {
		t.Errorf("%d pages were empty, and the others had %d unvoted and %d changed items", numRefused, numUnvoted, numChanged)
	}
}
