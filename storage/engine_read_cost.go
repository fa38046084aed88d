package storage

import (
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
)

// readCounters counts the work of reads from Pebble. The counts are the same whether a record comes
// from a memtable, the block cache or the disk, so a small store shows what a large one would read.
type readCounters struct {
	records atomic.Uint64
	bytes   atomic.Uint64
	// observe, which only tests set, is called after each lookup and scan, under the reader's latches.
	observe atomic.Pointer[func(records uint64)]
}

func (c *readCounters) countRecords(n uint64) {
	c.records.Add(n)
	if observe := c.observe.Load(); observe != nil {
		(*observe)(n)
	}
}

// countLookup counts a point lookup that used no iterator.
func (c *readCounters) countLookup(key, value []byte) {
	c.countRecords(1)
	c.bytes.Add(uint64(len(key) + len(value)))
}

// closeIterator counts the work of an iterator and closes it.
func closeIterator(e *engine, it *pebble.Iterator) error {
	stats := it.Stats().InternalStats
	// Seeks that find nothing are work too.
	e.reads.countRecords(max(1, stats.PointCount))
	e.reads.bytes.Add(stats.KeyBytes + stats.ValueBytes + stats.SeparatedPointValue.ValueBytesFetched)
	return it.Close()
}
