package storage

import (
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/base/invariants"
	"github.com/starling-db/starling/internal/protocol/deadspan"
	"github.com/starling-db/starling/internal/protocol/register"
)

// assertShardMatchesRecords checks the small chunks that a read of r would use. Checking the large ones too
// would make every query as slow as an uncached one.
func assertShardMatchesRecords(s *deadShard, db *pebble.DB, r keyRange, opts deadspan.Options) {
	// A write invalidates its chunk first, so the chunks hold for an iterator that is opened under mu.
	s.mu.Lock()
	i, j := s.chunks.overlapping(r)
	chunks := slices.Clone(s.chunks[i:j])
	it, err := db.NewIter(nil)
	s.mu.Unlock()
	if err != nil {
		return
	}
	defer func() { _ = it.Close() }() // a disk error violates no invariant
	for _, c := range chunks {
		if usable := c.forRead(r, opts); usable != nil && c.cost < defaultMinCachedDeadItems {
			assertChunkMatchesRecords(usable, it, opts)
		}
	}
}

func assertChunkMatchesRecords(c *deadChunk, it *pebble.Iterator, opts deadspan.Options) {
	var sum deadspan.Summary
	it.SetBounds(c.lower, c.upper)
	for ok := it.First(); ok; ok = it.Next() {
		// The chunk may rest on a settled time that this read has not seen.
		item, err := rangeItem(it.Key(), it.Value(), false, register.Standing{Settled: causal.MaxHLC})
		if err != nil {
			return // the disk has damaged the record since it was cached
		}
		summary, dead := deadspan.Summarize(item.Key, item.State, item.StoredWithoutVote, opts.AsOf, opts.Cutoff)
		if !dead {
			invariants.Failf("a cached dead span hides the item %x", item.Key)
		}
		sum.Add(summary)
	}
	if it.Error() == nil && sum.Digest != c.summary.Digest {
		invariants.Failf("the cached digest of [%x, %x) differs from that of its records", c.lower, c.upper)
	}
}
