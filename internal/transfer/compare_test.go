package transfer

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// transferForLeaves returns a transfer that covers the Merkle leaves first through last, inclusive.
func transferForLeaves(first, last int) storage.Transfer {
	const shift = 64 - storage.LeafBits
	return storage.Transfer{
		FirstToken: uint64(first) << shift, LastToken: uint64(last)<<shift | (1<<shift - 1), Group: 3,
	}
}

// A range splits into at most maxHashesPerRange leaf-aligned subranges that cover it without gaps.
func TestSplitRange(t *testing.T) {
	for _, leaves := range [][2]int{{0, storage.LeafCount - 1}, {256, 511}, {8, 11}, {5, 5}, {100, 1100}, {storage.LeafCount - 4, storage.LeafCount - 1}} {
		m := transferForLeaves(leaves[0], leaves[1])
		next := m.FirstToken
		parts := splitRange(m)
		for _, part := range parts {
			if err := part.Validate(); err != nil || part.FirstToken != next {
				t.Fatalf("leaves %v: %+v, %v", leaves, part, err)
			}
			next = part.LastToken + 1
		}
		if last := parts[len(parts)-1].LastToken; last != m.LastToken || len(parts) > maxHashesPerRange {
			t.Errorf("leaves %v: %d parts up to %x", leaves, len(parts), last)
		}
	}
}

// The subranges cover exactly the differing parts, and the gaps between them that have few items.
func TestCoalesceDiffering(t *testing.T) {
	const maxGap = 10
	r := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		parts := make([]comparedPart, 100)
		differOneIn := 1 + r.IntN(30)
		for i := range parts {
			parts[i] = comparedPart{transferForLeaves(i, i), r.IntN(differOneIn) == 0, r.Int64N(5)}
		}
		subranges := coalesceDiffering(parts, maxGap)
		for i, part := range parts {
			first, last, gap := i, i, int64(0)
			for ; first >= 0 && !parts[first].differs; first-- {
				gap += parts[first].items
			}
			for ; last < len(parts) && !parts[last].differs; last++ {
				gap += parts[last].items
			}
			want := part.differs || first >= 0 && last < len(parts) && gap-part.items <= maxGap
			got := slices.ContainsFunc(subranges, func(s storage.Transfer) bool {
				return s.FirstToken <= part.FirstToken && part.LastToken <= s.LastToken
			})
			if got != want {
				t.Fatalf("part %d is covered: %t, want %t", i, got, want)
			}
		}
	}
}

// The streamer skips subranges whose Merkle hashes match its own, both as an existing owner and
// when it reads a second source. If either side's hashes are unverified, it reads the whole range.
func TestMatchingSubrangesAreSkipped(t *testing.T) {
	countItemPages := func(requests []*peerpb.PullRange) (pages int) {
		for _, req := range requests {
			if !req.Compare {
				pages++
			}
		}
		return pages
	}
	runWithFixture(t, func(t *testing.T, r *streamFixture) {
		for i := range 50 {
			r.putOnSources(string(rune('a'+i)), 10, 1, 2, 3)
		}
		r.setWatermarks(r.sources[nodeID(2)], 600, 0)
		if r.streamToEnd(); countItemPages(r.requests) != 1 || len(r.requests) != 2 || !r.requests[1].Compare {
			t.Errorf("requests of a new owner: %+v", r.requests)
		}
		if c := r.store.WatermarksFor(3, 0); c.LowWatermark != 600 {
			t.Errorf("watermarks %+v; a source with matching hashes must count as read", c)
		}
		r.requireItemsFrom(1, 2, 3)
		r.streamTask.OriginEpoch, r.streamTask.SelfIsSource, r.streamTask.Sources, r.requests =
			6, true, []ring.NodeID{nodeID(3)}, nil
		if r.streamToEnd(); len(r.requests) != 1 || !r.requests[0].Compare {
			t.Errorf("requests of an existing owner: %+v", r.requests)
		}
		r.streamTask.OriginEpoch, r.requests = 7, nil
		r.putOnSources("one more", 10, 3)
		if r.streamToEnd(); countItemPages(r.requests) != 1 ||
			r.isFullRange(r.requests[1]) || len(r.requests[1].Have) > 5 {
			t.Errorf("requests with one differing item: %+v", r.requests)
		}
		r.requireItemsFrom(3)
		r.crashAndReopen()
		r.streamTask.OriginEpoch, r.requests = 8, nil
		if r.streamToEnd(); len(r.requests) != 1 || !r.requests[0].Compare {
			t.Errorf("requests after a crash: %+v", r.requests)
		}
		r.store = openStore(t, r.fs, "/unverified")
		r.streamTask.OriginEpoch = 7
		r.streamToEnd()
		r.requireItemsFrom(3)
		r.streamTask.OriginEpoch, r.requests = 8, nil
		if r.streamToEnd(); countItemPages(r.requests) != 1 || len(r.requests) != 1 || !r.isFullRange(r.requests[0]) {
			t.Errorf("requests with unverified hashes: %+v", r.requests)
		}
		verifyTrees(t, r.store)
		// Simulate a source whose hashes are unverified.
		r.interceptReply = func(_ ring.NodeID, p *peerpb.PullRangeReply, _ *error) { p.Sums = nil }
		r.streamTask.OriginEpoch, r.requests = 9, nil
		if r.streamToEnd(); countItemPages(r.requests) != 1 || !r.isFullRange(r.requests[1]) {
			t.Errorf("requests to a source with unverified hashes: %+v", r.requests)
		}
	})
}

func TestCompareRequestRejectsItemHashes(t *testing.T) {
	req := &peerpb.PullRange{LastToken: math.MaxUint64, N: 3, Compare: true, Have: []uint64{1}}
	if _, err := ParseRange(req); err == nil {
		t.Error("ParseRange accepted a request with both Compare and Have")
	}
}
