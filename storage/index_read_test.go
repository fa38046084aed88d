package storage

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/index"
)

func numberedItem(i int) (Key, string) { return testKey(fmt.Sprint(i), ""), fmt.Sprintf(`"%05d"`, i) }

// pagedEntries reads all pages of stringIndex, and returns the entries in ascending order.
func (s *testStore) pagedEntries(t *testing.T, reverse bool, limit int, asOf causal.HLC) (all [][]byte) {
	t.Helper()
	r := index.Range{Reverse: reverse}
	for {
		page, exhausted, err := s.Indexes().UnexpiredEntries(t.Context(), stringIndex, r, limit, asOf)
		must(t, err)
		all = append(all, page...)
		if exhausted {
			break
		}
		r = r.After(page[len(page)-1])
	}
	if reverse {
		slices.Reverse(all)
	}
	return all
}

func TestIndexReadsMatchRecords(t *testing.T) {
	const items = 200
	s, rng := openTestStore(t, vfs.NewMem()), rand.New(rand.NewPCG(1, 2))
	s.addIndex(t)
	ix := s.Indexes().find(stringIndex)
	for i := range items {
		k, value := numberedItem(i)
		s.putWithTTL(t, k, value, time.Minute)
		if i < items/2 {
			s.delete(t, k)
		}
	}
	roundsWithGaps := 0
	for round := range 300 {
		// The reads are up to ten minutes ahead, so a touch can revive an item in a gap.
		now := s.advanceClock(t, time.Millisecond)
		k, value := numberedItem(rng.IntN(items))
		ttl := time.Duration(rng.IntN(8)) * time.Minute
		if s.get(t, k).Live() && rng.IntN(2) == 0 {
			_, err := s.putWithTTLUpdate(t, k, ttl, causal.TTLUpdate{TouchOnly: true})
			must(t, err)
		} else {
			s.putWithTTL(t, k, value, ttl)
		}
		for _, asOf := range []causal.HLC{0, causal.NewHLC(now.Millis()+30_000+60_000*rng.Int64N(10), 0)} {
			var want [][]byte
			for i := range items {
				k, _ := numberedItem(i)
				if state := s.get(t, k); state.LiveAt(asOf) {
					want = append(want, ix.entryKeysFor(AppendKey(nil, k), state)[0][indexKeySize:])
				}
			}
			if got := s.pagedEntries(t, rng.IntN(2) == 0, 1+rng.IntN(50), asOf); !slices.EqualFunc(got, want, bytes.Equal) {
				t.Fatalf("round %d, as of %v: got %d entries, want %d", round, asOf, len(got), len(want))
			}
		}
		if len(ix.gaps.empty) > 0 && len(ix.gaps.expired) > 0 {
			roundsWithGaps++
		}
		if rng.IntN(10) > 0 {
			s.delete(t, k)
		}
	}
	if roundsWithGaps < 200 {
		t.Errorf("only %d rounds had gaps", roundsWithGaps)
	}
}

func TestIndexReadCostIgnoresDeadItems(t *testing.T) {
	for _, items := range []int{120, 1200} { // one page cannot check 1,200 items
		for _, reverse := range []bool{false, true} {
			s := openTestStore(t, vfs.NewMem())
			s.addIndex(t)
			for i := range items {
				k, value := numberedItem(i)
				s.putWithTTL(t, k, value, time.Second)
			}
			checkSecondRead := func(asOf causal.HLC) {
				t.Helper()
				s.pagedEntries(t, reverse, 10, asOf)
				before := s.engine.reads.records.Load()
				got := s.pagedEntries(t, reverse, 10, asOf)
				if cost := s.engine.reads.records.Load() - before; len(got) > 0 || cost > minGapCost {
					t.Errorf("%d items, reverse %t: %d entries, %d records examined", items, reverse, len(got), cost)
				}
			}
			checkSecondRead(s.advanceClock(t, time.Minute))
			for i := range items {
				k, _ := numberedItem(i)
				s.delete(t, k)
			}
			checkSecondRead(0)
		}
	}
}

func TestIndexGapsExcludeConcurrentWrites(t *testing.T) {
	all, written := keyRange{[]byte("a"), []byte("z")}, singleKeyRange([]byte("m"))
	// Parentheses enclose the write, and brackets a read that misses it. At ?, the read chooses its parts.
	for _, schedule := range []string{"([?])", "([)?]", "[(?])", "[()?]", "[?()]", "[?(])", "[?]()"} {
		c, b := &gapCache{empty: indexGaps{{keyRange: all}}}, new(batch)
		visitsWrite := func(w *gapWatch) bool {
			return slices.ContainsFunc(c.partsToRead(w, 0), func(r keyRange) bool { return r.contains(written) })
		}
		var w *gapWatch
		begun := false
		for _, step := range schedule {
			switch step {
			case '(':
				c.beginWrite(b, []keyRange{written})
				begun = true
			case ')':
				c.endWrite(b)
			case '[':
				w = c.beginRead(all, false)
			case '?':
				if got := visitsWrite(w); got != begun {
					t.Errorf("%s: the read visits the written key: %t", schedule, got)
				}
			case ']':
				c.endRead(w, indexGaps{{keyRange: all}})
			}
		}
		if !visitsWrite(c.beginRead(all, false)) {
			t.Errorf("%s: a later read skips the written key", schedule)
		}
	}
}
