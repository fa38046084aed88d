package storage

import (
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
)

// A Bloom filter covers a whole SSTable and is read in full, so an uncached filter costs more than the
// block read that it saves. Point lookups therefore use only the filters that fit in the block cache.

// filterUse says which levels' Bloom filters a point lookup uses.
type filterUse int

const (
	upperFilters filterUse = iota // all but the last level's, like Pebble's Get
	allFilters
	noFilters
)

// chooseFilters returns the filters that fit, given their size above the last level and in all levels.
func chooseFilters(upperBytes, totalBytes, cacheBytes int64) filterUse {
	switch {
	case upperBytes > cacheBytes/2:
		return noFilters
	case totalBytes > cacheBytes/4:
		return upperFilters
	}
	return allFilters
}

// tablesPerPoll bounds the average work of pollFilterSizes in a large store.
const tablesPerPoll = 500

// filterSizes holds the latest measurement of the Bloom filters.
type filterSizes struct {
	upperBytes, totalBytes atomic.Int64
	pollsToSkip            int // only the poll uses it
}

func filterBytes(keys int64) int64 { return keys * bloomBitsPerKey / 8 }

// pollFilterSizes derives the filters' sizes from the number of keys in each table, which include index
// entries, hints and deletions. Reading the sizes from the tables' properties would open every file.
func (e *engine) pollFilterSizes() {
	f := &e.filters
	if f.pollsToSkip > 0 {
		f.pollsToSkip--
		return
	}
	levels, _ := dbOf(e).SSTables() // it fails only when asked for properties
	// This shares the listing, which is costly in a large store.
	e.l0.hasDeletions = hasManyDeletions(levels[0])
	var upperKeys, totalKeys int64
	for _, tables := range levels {
		upperKeys = totalKeys
		for i := range tables {
			totalKeys += int64(tables[i].TableStats.NumEntries)
		}
		f.pollsToSkip += len(tables) / tablesPerPoll
	}
	f.upperBytes.Store(filterBytes(upperKeys))
	f.totalBytes.Store(filterBytes(totalKeys))
}

// usableFilters returns the filters that a lookup may use now.
func (e *engine) usableFilters() filterUse {
	// After a start, Pebble loads the tables' statistics in the background, so the sizes are too low at first.
	total := max(e.filters.totalBytes.Load(), filterBytes(e.merkleLeaves.numItems.Load()))
	return chooseFilters(e.filters.upperBytes.Load(), total, e.opts.CacheBytes)
}

// open creates the reader's iterator.
func (r *pointReader) open(filters filterUse) (err error) {
	r.filters = filters
	r.it, err = dbOf(r.engine).NewIter(&pebble.IterOptions{UseL6Filters: filters == allFilters})
	return err
}

// WantedCacheBytes returns 0 unless lookups skip all Bloom filters because the block cache is too small.
// It then returns a value for Options.CacheBytes that lets the filters double, in whole MiB.
func (d Disk) WantedCacheBytes() uint64 {
	e := d.store.engine
	if e.usableFilters() != noFilters {
		return 0
	}
	return uint64(4*e.filters.upperBytes.Load()>>20+1) << 20
}
